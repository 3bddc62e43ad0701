#!/bin/sh
# Runs the catalog example against a server (BASE, by default http://127.0.0.1:9865) that was
# started with --entities examples/catalog/entities, and prints every request and response. Each run
# uses new products. Exits with 1 on an unexpected response.
set -eu
. "$(dirname "$0")/../requests.sh"
products=/v1/entities/product
ask -sf -o /dev/null "$BASE$products" ||
  fail "no server at $BASE with this type: quokka serve --entities examples/catalog/entities"
own="$(date +%s)-$$"

# put STATUS ID SKU NAME PRICE
put() {
  post "$1" "$products/$2$own/put" \
    "{\"sku\":\"$3$own\",\"name\":\"$4\",\"category\":\"c$own\",\"price\":$5,\"stock\":3}"
}

echo "# Store two products. A third has a SKU that is taken"
put 200 a L 'Desk lamp 台灯' 4000
put 200 b D 'Oak desk' 25000
put 422 c L 'Floor lamp' 9000
contains not-unique

echo
echo "# A patch changes some fields, and its result must match the schema"
post 422 "$products/a$own/patch" '{"price":-1}'
contains invalid-document
post 200 "$products/a$own/patch" '{"price":4500}'

echo
echo "# A retried sale takes effect once, and a sale cannot exceed the stock"
post 200 "$products/a$own/sell" '{"count":2}' -H 'Idempotency-Key: sale-1'
post 200 "$products/a$own/sell" '{"count":2}' -H 'Idempotency-Key: sale-1'
token=$(field token)
post 422 "$products/a$own/sell" '{"count":2}' -H 'Idempotency-Key: sale-2'

echo
echo "# Filter, search in any script, and aggregate. min=TOKEN waits for a write"
request 200 GET "$products?category=c$own&price[lt]=10000&order=-price&min=$token" -g
contains '"price":4500'
request 200 GET "$products?category=c$own&q=lamp+%E5%8F%B0%E7%81%AF"
contains "\"a$own\""
request 200 GET "$products?category=c$own&count&sum=stock"
contains '"sum":{"stock":4}'

echo
echo "# Look up a product by its SKU, and delete it"
request 200 GET "$products?unique.sku=D$own"
contains "\"b$own\""
post 200 "$products/b$own/delete" null
request 404 GET "$products/b$own"

echo
echo "All responses are as expected."
