#!/bin/sh
# Runs the catalog example against a server (BASE, by default http://127.0.0.1:9865) that was
# started with --entities examples/catalog/entities, and prints every request and response. Each run
# uses new products. Exits with 1 on an unexpected response.
set -eu
. "$(dirname "$0")/../requests.sh"
products=/v1/entities/product
ask -sf -o /dev/null "$BASE$products" ||
  fail "no server at $BASE with this type: cargo run -- serve --entities examples/catalog/entities"
own="$(date +%s)-$$"

# put STATUS ID SKU NAME PRICE [FURTHER_FIELDS]
put() {
  fields="\"sku\":\"$3$own\",\"name\":\"$4\",\"category\":\"c$own\",\"price\":$5,\"stock\":3"
  post "$1" "$products/$2$own/put" "{$fields${6:+,$6}}"
}

echo "# Store two products. A third has a SKU that is taken"
put 200 a L 'Desk lamp 台灯' 4000 '"tags":["eco","new"]'
put 200 b D 'Oak desk' 25000 '"tags":["new"],"description":"Has room for a lamp"'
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
echo "# Either tag in a price range, with the counts of all tags; and the best match of a search"
either='"$or":[{"tags":"eco"},{"tags":"new"}],"price":{"$gte":1000,"$lte":30000}'
post 200 /v1/find "{\"type\":\"product\",\"where\":{\"category\":\"c$own\",$either},
  \"fields\":[\"name\"],\"facets\":[\"tags\"]}"
contains '"tags":[{"value":"new","count":2},{"value":"eco","count":1}]'
request 200 GET "$products?category=c$own&q=lamp&order=-\$score&limit=1"
contains "\"a$own\""

echo
echo "# The revenue per day in Berlin, where the second sale was after midnight"
sale() {
  printf '{"entity_type":"sale","entity_id":"%s","command":"put",' "$1$own"
  printf '"request":{"sku":"%s","amount":4500,"at":"2026-07-01T%s:30:00Z"}}' "L$own" "$1"
}
post 200 /v1/bundles "{\"commands\":[$(sale 21),$(sale 22),$(sale 23)]}"
days="by=at:day&zone=Europe/Berlin&sum=amount"
request 200 GET "/v1/entities/sale?sku=L$own&$days&min=$(field token)"
contains '{"at:day":"2026-07-02T00:00:00+02:00","sum":{"amount":9000}}'

echo
echo "# Look up a product by its SKU, and delete it"
request 200 GET "$products?unique.sku=D$own"
contains "\"b$own\""
post 200 "$products/b$own/delete" null
request 404 GET "$products/b$own"

echo
echo "All responses are as expected."
