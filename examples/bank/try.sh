#!/bin/sh
# Runs the bank example against a server (BASE, by default http://127.0.0.1:9865), and prints every
# request and response. With --secure, it starts its own server with TLS and a token. Each run uses
# new accounts. Exits with 1 if a response has an unexpected status.
set -eu
. "$(dirname "$0")/../requests.sh"
need_type account
alice="$(date +%s)-$$"
bob="v$alice"

# run STATUS ACCOUNT COMMAND COMMAND_ID REQUEST
run() {
  post "$1" "/v1/entities/account/$2/$3" "$5" -H "Idempotency-Key: $4"
}

echo "# Open an account with 100 cents, and deposit 50 more"
run 200 "$alice" open open-1 '{"amount":100,"owner":"alice"}'
run 200 "$alice" deposit pay-1 '{"amount":50}'

echo
echo "# A retry does not run again: it gets the original response and version"
run 200 "$alice" deposit pay-1 '{"amount":50}'

echo
echo "# A charge that exceeds the balance is rejected, and the rejection is recorded as a version"
run 422 "$alice" charge pay-2 '{"amount":500}'
run 200 "$alice" charge pay-3 '{"amount":150}'

echo
echo "# A request that violates its schema does not create a version"
run 400 "$alice" charge pay-4 '{"amount":-1}'

echo
echo "# The current state, the history, and the response to one command"
request 200 GET "/v1/entities/account/$alice"
request 200 GET "/v1/entities/account/$alice/events"
request 200 GET "/v1/entities/account/$alice/commands/pay-1"

echo
echo "# A vip account may go 1,000.00 below zero, and no further"
run 200 "$bob" open open-1 '{"owner":"bob","vip":true}'
run 200 "$bob" charge pay-1 '{"amount":100000}'
run 422 "$bob" charge pay-2 '{"amount":1}'

echo
echo "All responses are as expected."
