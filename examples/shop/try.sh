#!/bin/sh
# Runs the shop example against a server (BASE, by default http://127.0.0.1:9865), and prints every
# request and response. Each run uses a new customer. Exits with 1 if a response has an unexpected
# status.
set -eu
. "$(dirname "$0")/../requests.sh"
need_type customer
bob="$(date +%s)-$$"

post 200 "/v1/entities/customer/$bob/register" '{"name":"Bob"}' -H 'Idempotency-Key: register'
post 200 "/v1/entities/event/e$bob/announce" '{"title":"Jazz at the harbour"}' -H 'Idempotency-Key: announce'

echo
echo "# An order is paid once, and cannot be cancelled after that"
post 200 "/v1/entities/order/o$bob/place" "{\"customer\":\"$bob\",\"event\":\"e$bob\",\"total\":1250}" -H 'Idempotency-Key: place'
post 200 "/v1/entities/order/o$bob/pay" 'null' -H 'Idempotency-Key: pay'
post 422 "/v1/entities/order/o$bob/cancel" 'null' -H 'Idempotency-Key: cancel'

echo
echo "All responses are as expected."
