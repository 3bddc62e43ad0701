#!/bin/sh
# Queries the example views on a server (BASE, by default http://127.0.0.1:9865) that was started
# with --views examples/views. Each run uses new entities. Exits with 1 if a response has an
# unexpected status.
set -eu
. "$(dirname "$0")/../requests.sh"
need_type order
curl -sf -o /dev/null "$BASE/v1/views/share?limit=1" || fail "the server at $BASE has no views: start it with --views examples/views"
own="$(date +%s)-$$"

# token: prints the log position of the last response. A view query with min=TOKEN reflects at least
# that position.
token() {
  printf '%s' "$answer" | sed -n 's/.*"token":"\([^"]*\)".*/\1/p'
}

echo "# Who took how much from a red packet"
post 200 "/v1/entities/red_packet/p$own/create" '{"amount":100,"count":2}' -H 'Idempotency-Key: create'
post 200 "/v1/entities/red_packet/p$own/take" '{"user":"alice"}' -H 'Idempotency-Key: take-alice'
post 200 "/v1/entities/red_packet/p$own/take" '{"user":"bob"}' -H 'Idempotency-Key: take-bob'
request 200 GET "/v1/views/share?packet=p$own&order=-amount&min=$(token)"
request 200 GET "/v1/views/share/p$own/alice"

echo
echo "# The shop: my orders right after ordering, sales by event, a customer's last order"
post 200 "/v1/entities/event/e$own/announce" '{"title":"Jazz at the harbour"}' -H 'Idempotency-Key: announce'
post 200 "/v1/entities/customer/c$own/register" '{"name":"Bob"}' -H 'Idempotency-Key: register'
post 200 "/v1/entities/order/o1$own/place" "{\"customer\":\"c$own\",\"event\":\"e$own\",\"total\":500}" -H 'Idempotency-Key: place'
post 200 "/v1/entities/order/o2$own/place" "{\"customer\":\"c$own\",\"event\":\"e$own\",\"total\":1250}" -H 'Idempotency-Key: place'
own_token=$(token)
request 200 GET "/v1/views/order?customer=c$own&order=-placed_at&limit=10&min=$own_token"
request 200 GET "/v1/views/order?by=event&sum=total&count&event=e$own"
request 200 GET "/v1/views/customer_page/c$own?min=$own_token"

echo
echo "# The progress of the views"
request 200 GET /v1/views

echo
echo "All responses are as expected."
