#!/bin/sh
# Lets orders expire, and pays them through a provider that responds twice, late or never. It starts
# the shop and the mock provider as temporary servers on 127.0.0.1 (QUOKKA names the binary, by
# default quokka). Exits with 1 on any unexpected result.
set -eu
here=$(dirname "$0") quokka=${QUOKKA:-quokka}
case ${1:-} in
'') QUOKKA_LOG__LEVEL=off exec "$quokka" test --config /dev/null --entities "$here" -- sh "$0" provider ;;
provider)
  export PROVIDER="$QUOKKA_URL/v1/entities/charge" QUOKKA_LOG__LEVEL=error
  QUOKKA_CALLS__PROVIDER__URL=$PROVIDER exec "$quokka" test --config /dev/null --entities "$here/../entities" -- sh "$0" shop
  ;;
esac
BASE=$QUOKKA_URL CA='' TOKEN=''
. "$here/../../requests.sh"

# buy NAME: reserves a seat
buy() {
  post 200 /v1/bundles "{\"commands\":[
  {\"entity_type\":\"event\",\"entity_id\":\"jazz\",\"command\":\"reserve\",\"request\":{\"category\":\"stalls\",\"count\":1}},
  {\"entity_type\":\"order\",\"entity_id\":\"$1\",\"command\":\"place\",\"request\":{\"customer\":\"$1\",\"event\":\"jazz\"},
   \"from\":{\"/category\":[0,\"/category\"],\"/seats\":[0,\"/seats\"],\"/total\":[0,\"/total\"]}}]}" >/dev/null
}

# charge NAME CARD: charges the order's total through the provider
charge() {
  post 200 /v1/bundles "{\"commands\":[
  {\"entity_type\":\"order\",\"entity_id\":\"$1\",\"command\":\"due\"},
  {\"entity_type\":\"payment\",\"entity_id\":\"$1\",\"command\":\"charge\",\"request\":{\"order\":\"$1\",\"card\":\"$2\"},\"from\":{\"/amount\":[0,\"/total\"]}}]}" >/dev/null
}

advance() {
  post 200 /v1/admin/clock "{\"advance\":\"$1\"}" >/dev/null
  echo "$1 later:"
}

# is ENTITY TEXT: checks that the state of an entity of the shop or the provider contains TEXT
is() {
  case $1 in
  provider/*) url=$PROVIDER/${1#*/} ;;
  *) url=$BASE/v1/entities/$1 ;;
  esac
  found=$(curl -sSf "$url")
  case $found in
  *"$2"*) echo "  $1 has $2" ;;
  *) fail "$1 should have $2: $found" ;;
  esac
}

post 200 /v1/entities/event/jazz/announce '{"title":"Jazz","categories":[{"name":"stalls","price":1250,"seats":4}]}' >/dev/null
for name in ann bob cem dan; do buy "$name"; done

echo "# Ann, Bob, Cem and Dan have reserved the four seats." \
  "Ann's card is charged, and the provider also sends two notifications"
charge ann visa
advance 1s
for _ in 1 2; do request 200 POST /v1/entities/payment/ann/confirm >/dev/null; done
is order/ann '"status":"paid"'
is provider/ann '"holds":1250'

echo
echo "# Bob's card is declined. For Cem and Dan the provider does not respond"
charge bob empty
charge cem slow
charge dan slow
advance 11m
is payment/bob '"status":"declined"'
for name in bob cem dan; do is "order/$name" '"status":"expired"'; done
is event/jazz '"free":3'

echo
echo "# The provider collects Cem's money late. His seat is gone, so he is refunded"
curl -sSf -o /dev/null -X POST "$PROVIDER/cem/wake"
advance 1day
is payment/cem '"status":"refunded"'
is provider/cem '"holds":0'

echo
echo "# It never responds for Dan. It may have collected the money, so a refund is requested"
advance 3days
is payment/dan '"status":"refunded"'
is provider/dan '"holds":0'
is order/ann '"status":"paid"'
is provider/ann '"holds":1250'
