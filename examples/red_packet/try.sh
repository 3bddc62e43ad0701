#!/bin/sh
# Runs the red packet example against a server (BASE, by default http://127.0.0.1:9865), and prints
# every request and response. Each run uses new packets. Exits with 1 if a response has an
# unexpected status.
set -eu
. "$(dirname "$0")/../requests.sh"
need_type red_packet
packet="$(date +%s)-$$"

# run STATUS PACKET COMMAND COMMAND_ID REQUEST
run() {
  post "$1" "/v1/entities/red_packet/$2/$3" "$5" -H "Idempotency-Key: $4"
}

echo "# 1,000 cents in three shares"
run 200 "$packet" create create '{"amount":1000,"count":3}'

echo
echo "# Three users take a share each; any user name works"
run 200 "$packet" take take-1 '{"user":"alice"}'
run 200 "$packet" take take-2 '{"user":"constructor"}'
run 200 "$packet" take take-3 '{"user":"__proto__"}'

echo
echo "# A user cannot take a second share, and a fourth user finds the packet empty"
run 422 "$packet" take take-4 '{"user":"alice"}'
run 422 "$packet" take take-5 '{"user":"__proto__"}'
run 422 "$packet" take take-6 '{"user":"dave"}'

echo
echo "# Who got what"
request 200 GET "/v1/entities/red_packet/$packet"

echo
echo "# A packet needs at least 1 cent per share"
run 422 "x$packet" create create '{"amount":2,"count":3}'

echo
echo "All responses are as expected."
