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

# buy NAME: registers a customer and reserves a seat, which creates the order NAME-1
buy() {
  post 200 "/v1/entities/customer/$1/register" "{\"name\":\"$1\",\"email\":\"$1@example.org\"}"
  post 200 "/v1/entities/customer/$1/buy" '{"event":"jazz","category":"stalls","count":1}'
} >/dev/null

# charge NAME CARD: pays that order through the provider, which creates the payment NAME-2
charge() {
  post 200 "/v1/entities/customer/$1/pay" "{\"order\":\"$1-1\",\"card\":\"$2\"}" >/dev/null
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
for _ in 1 2; do request 200 POST /v1/entities/payment/ann-2/confirm >/dev/null; done
is order/ann-1 '"status":"paid"'
is provider/ann-2 '"holds":1250'

echo
echo "# Bob's card is declined. For Cem and Dan the provider does not respond"
charge bob empty
charge cem slow
charge dan slow
advance 11m
is payment/bob-2 '"status":"declined"'
for name in bob cem dan; do is "order/$name-1" '"status":"expired"'; done
is event/jazz '"free":3'

echo
echo "# The provider collects Cem's money late. His seat is gone, so he is refunded"
curl -sSf -o /dev/null -X POST "$PROVIDER/cem-2/wake"
advance 1day
is payment/cem-2 '"status":"refunded"'
is provider/cem-2 '"holds":0'

echo
echo "# It never responds for Dan. It may have collected the money, so a refund is requested"
advance 3days
is payment/dan-2 '"status":"refunded"'
is provider/dan-2 '"holds":0'
is order/ann-1 '"status":"paid"'
is provider/ann-2 '"holds":1250'
