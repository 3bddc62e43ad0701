#!/bin/sh
# Simulates a ticket sale, and prints the requests and responses. It needs a server (BASE, by
# default http://127.0.0.1:9865) that was started with
#   --entities examples/tickets/entities --views examples/tickets/views
# Each run uses a new event. Exits with 1 if a response has an unexpected status.
set -eu
. "$(dirname "$0")/../requests.sh"
curl -sf -o /dev/null "$BASE/v1/entities/payment" || fail "no server at $BASE with these types: quokka serve --entities examples/tickets/entities --views examples/tickets/views"
buyers=${BUYERS:-300}
event="$(date +%s)$$"
event=$(printf '%.14s' "$event")
folder=$(mktemp -d)
trap 'kill "${follower:-}" 2>/dev/null || true; rm -rf "$folder"' EXIT

# order NUMBER CUSTOMER: prints the bundle that reserves a seat and places the order. The order
# takes its seats and its price from the event's response.
order() {
  printf '{"commands":[
  {"entity_type":"event","entity_id":"%s","command":"reserve","command_id":"o%s","request":{"category":"stalls","count":1}},
  {"entity_type":"order","entity_id":"%s-%s","command":"place","command_id":"place","request":{"customer":"%s","event":"%s"},
   "from":{"/category":[0,"/category"],"/seats":[0,"/seats"],"/total":[0,"/total"]}}]}' "$event" "$1" "$event" "$1" "$2" "$event"
}

# sold: how many seats the event has sold
sold() {
  curl -sSf "$BASE/v1/entities/event/$event" | sed 's/.*"stalls":{"free":\([0-9]*\).*/\1/' | awk '{ print 100 - $1 }'
}

# shown FREE: waits until the live query has reported FREE free seats
shown() {
  tries=0
  until grep -qs "\"free\":$1," "$folder/live"; do
    tries=$((tries + 1))
    [ "$tries" -lt 600 ] || fail "the live query never showed $1 free seats"
    sleep 0.1
  done
}

echo "# 100 seats"
post 200 "/v1/entities/event/$event/announce" '{"title":"Jazz at the harbour","categories":[{"name":"stalls","price":1250,"seats":100}]}' -H 'Idempotency-Key: announce'
curl -sSfN -H 'Accept: text/event-stream' "$BASE/v1/views/category?event=$event" >"$folder/live" &
follower=$!
shown 100

echo
echo "# Bob orders one seat; a retry returns the same order"
post 200 /v1/bundles "$(order bob bob)"
post 200 /v1/bundles "$(order bob bob)"

echo
echo "# He pays the amount that the order specifies"
post 200 /v1/bundles "{\"commands\":[
  {\"entity_type\":\"order\",\"entity_id\":\"$event-bob\",\"command\":\"pay\",\"command_id\":\"pay\"},
  {\"entity_type\":\"payment\",\"entity_id\":\"$event-bob\",\"command\":\"receive\",\"command_id\":\"pay\",\"request\":{\"order\":\"$event-bob\"},\"from\":{\"/amount\":[0,\"/total\"]}}]}"

echo
echo "# The sale: $buyers concurrent buyers for the other 99"
number=0
while [ "$number" -lt "$buyers" ]; do
  number=$((number + 1))
  order "$number" "c$number" >"$folder/$number"
  [ "$number" = 1 ] || echo next
  printf 'url = "%s/v1/bundles"\nheader = "Content-Type: application/json"\ndata = "@%s"\noutput = /dev/null\nwrite-out = "%%{http_code}\\n"\n' "$BASE" "$folder/$number"
done >"$folder/requests"
curl -sS --no-progress-meter --parallel --parallel-max 300 --config "$folder/requests" | sort | uniq -c
[ "$(sold)" = 100 ] || fail "$(sold) of 100 seats are sold"

echo
echo "# Meanwhile, a live query of /v1/views/category?event=$event received"
shown 0
grep '^data:' "$folder/live"

echo
echo "# One order is cancelled, and its seat goes to somebody else"
winner=$(curl -sSfg "$BASE/v1/views/order?event=$event&status=reserved&limit=1&min=$(curl -sSf "$BASE/v1/feed?types=order&since=now" | sed 's/.*"next_batch":"\([^"]*\)".*/\1/')" |
  sed 's/.*"key":"\([^"]*\)".*/\1/')
post 422 /v1/bundles "$(order late late)"
post 200 /v1/bundles "{\"commands\":[
  {\"entity_type\":\"order\",\"entity_id\":\"$winner\",\"command\":\"cancel\",\"command_id\":\"cancel\"},
  {\"entity_type\":\"event\",\"entity_id\":\"$event\",\"command\":\"release\",\"command_id\":\"cancel-$winner\",\"from\":{\"/category\":[0,\"/category\"],\"/seats\":[0,\"/seats\"]}}]}"
post 200 /v1/bundles "$(order late late)"
token=$(printf '%s' "$answer" | sed -n 's/.*"token":"\([^"]*\)".*/\1/p')

echo
echo "# The free seats, the sales, the top events by revenue, and Bob's orders"
request 200 GET "/v1/views/category?event=$event&min=$token"
request 200 GET "/v1/views/order?by=status&event=$event&sum=total&count&min=$token"
request 200 GET "/v1/views/order?status=paid&by=event&order=-sum.total&limit=3"
request 200 GET "/v1/views/order?customer=bob&order=-placed_at&limit=1"

echo
echo "# Expiry and the payment provider, on separate servers with a movable clock"
if command -v "${QUOKKA:-quokka}" >/dev/null; then
  "$(dirname "$0")/provider/try.sh"
else
  echo "skipped, because quokka is not on the PATH:" \
    "QUOKKA=target/release/quokka $(dirname "$0")/provider/try.sh"
fi

echo
echo "All responses are as expected."
