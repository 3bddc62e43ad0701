#!/bin/sh
# Bills two customers for three months. It starts the mock provider and a temporary server on free
# ports of 127.0.0.1 (QUOKKA names the binary, by default quokka), and moves the server's clock.
# Exits with 1 on any unexpected result.
set -eu
here=$(dirname "$0")
BASE=${QUOKKA_URL:-} CA='' TOKEN=''
. "$here/../requests.sh"

# await COMMAND [arguments]: repeats it until it succeeds, for at most 30 seconds
await() {
  deadline=$(($(date +%s) + 30))
  until "$@"; do
    [ "$(date +%s)" -lt "$deadline" ] || fail "timed out: $*"
    sleep 0.05
  done
}

if [ "${1:-}" != served ]; then
  MOCK_LOG=$(mktemp)
  python3 "$here/mock_stripe.py" 0 >"$MOCK_LOG" &
  mock=$!
  trap 'kill "$mock" || true; wait "$mock" 2>/dev/null || true; rm -f "$MOCK_LOG"' EXIT
  trap 'exit 1' HUP INT PIPE TERM
  await grep -q '^listening' "$MOCK_LOG"
  QUOKKA_CALLS__STRIPE__URL=$(sed -n 's/^listening on //p' "$MOCK_LOG")/v1
  export MOCK_LOG QUOKKA_CALLS__STRIPE__URL QUOKKA_LOG__LEVEL=error
  "${QUOKKA:-quokka}" test --config "$here/quokka.toml" --entities "$here/entities" \
    -- sh "$0" served || exit 1
  exit
fi

# send CUSTOMER COMMAND REQUEST [STATUS]
send() {
  post "${4:-200}" "/v1/entities/customer/$1/$2" "$3" >/dev/null
}

# top_up CUSTOMER AMOUNT CARD: returns once the provider has delivered all its webhooks
top_up() {
  send "$1" top_up "{\"amount\":$2,\"card\":\"$3\"}"
  payment=$(field payment)
  await grep -q "^reported $payment" "$MOCK_LOG"
}

has() {
  curl -sS "$BASE/v1/entities/$1" | grep -qF "$2"
}

# is ENTITY TEXT...: checks that the entity contains each TEXT
is() {
  entity=$1
  shift
  for text; do
    has "$entity" "$text" || fail "$entity lacks $text: $(curl -sS "$BASE/v1/entities/$entity")"
  done
  echo "  $entity has $*"
}

# clock advance DURATION, or clock now TIME, which jumps as if the server had been down
clock() {
  post 200 /v1/admin/clock "{\"$1\":\"$2\"}" >/dev/null
}

# usage CUSTOMER COMMAND_ID REQUESTS: prints one line of a bulk request
usage() {
  printf '{"entity_type":"customer","entity_id":"%s","command":"use",' "$1"
  printf '"command_id":"%s","request":{"requests":%s}}\n' "$2" "$3"
}

curl -sSf -o /dev/null "$QUOKKA_CALLS__STRIPE__URL/webhook_endpoints" \
  -H 'Authorization: Bearer sk_test_fake' -d "url=$BASE/v1/hooks/stripe"
year=$(($(date -u +%Y) + 2)) # The clock only moves forward
clock now "$year-01-15T12:00:00Z"
send ann open '{"zone":"Pacific/Auckland","card":"pm_1","stripe_customer":"cus_1","credit_limit":0}'
send bob open '{"zone":"America/Los_Angeles","card":"pm_card_declined","credit_limit":1000}'

echo "# Ann tops up twice. Each payment is reported three times, the second one before the response"
top_up ann 1500 pm_1
top_up ann 500 pm_card_early
is customer/ann '"balance":2000,'
await has "payment/$payment/events" '"command":"record_response"'
is "payment/$payment" '"status":"succeeded"'

echo "# Bob's card is declined, and nobody else can credit his wallet"
send bob top_up '{"amount":500}'
payment=$(field payment)
await has "payment/$payment" '"status":"declined"'
post 401 /v1/hooks/stripe '{"id":"evt_1"}' -H "Stripe-Signature: t=$(date +%s),v1=00" >/dev/null
send bob credit '{"amount":500}' 404
is customer/bob '"balance":0,'

echo "# The provider refuses a saved card without its customer, and a charge that could redirect"
for rest in 'payment_method=pm_1&off_session=true' payment_method=pm_card_visa; do
  curl -sS "$QUOKKA_CALLS__STRIPE__URL/payment_intents" -H 'Authorization: Bearer sk_test_fake' \
    -d "amount=500&currency=usd&confirm=true&$rest" | grep -q invalid_request_error ||
    fail "the provider accepts $rest"
done

echo "# Usage arrives in bulk. One line is a duplicate, and one exceeds Bob's credit limit"
lines=$(usage ann u1 400 && usage ann u1 400 && usage bob u1 300 && usage bob u2 201)
request 200 POST /v1/commands -H 'Content-Type: application/x-ndjson' -d "$lines" >/dev/null
contains '"replayed":true'
contains '"code":"insufficient_funds"'
is customer/ann "\"usage\":{\"$year-01-16\":800}"
is customer/bob "\"usage\":{\"$year-01-15\":600}"

echo "# January ends in Auckland, and 21 hours later in Los Angeles"
clock advance 16days
is invoice/1 '"customer":"ann"' '"total":800,' '"balance":1200,'
is customer/bob '"invoices":{}'
clock advance 21h
is invoice/2 '"customer":"bob"' '"total":600,' '"balance":-600,'
is customer/bob '"status":"past_due"'

echo "# Three automatic charges are declined, so Bob is suspended until he pays with another card"
clock advance 9days
is customer/bob '"status":"suspended"'
send bob use '{"requests":1}' 422
contains '"code":"suspended"'
top_up bob 600 pm_card_visa
is customer/bob '"status":"active"' '"balance":0,'
send bob use '{"requests":100}'

echo "# The server is down over two month ends. It issues four invoices, and charges Bob's new card"
clock now "$year-04-02T00:00:00Z"
await has customer/bob '"balance":0,'
is customer/bob '"status":"active"' "\"month\":\"$year-04\"" '"usage":{}'
is customer/ann '"balance":1200,' "\"month\":\"$year-04\""
is sequence/invoice '"number":6}'
for number in 3 4 5 6; do request 200 GET "/v1/entities/invoice/$number" >/dev/null; done

charges=$(grep -E '^(charged|declined)' "$MOCK_LOG" | paste -sd , -)
expected='charged 1500,charged 500,declined 500,declined 600,declined 600,declined 600'
[ "$charges" = "$expected,charged 600,charged 200" ] || fail "the provider has $charges"
echo "All results are as expected."
