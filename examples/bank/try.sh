#!/bin/sh
# Runs the bank example against a server (BASE, by default http://127.0.0.1:9865), and prints every
# request and response. With --secure, it starts its own server with TLS and tokens, and Alice uses
# a token for her own account. Each run uses new accounts. Exits with 1 on an unexpected response.
set -eu
alice="$(date +%s)-$$"
bob="v$alice"
customer=$alice customer_rules='"command:account.transfer", "read:account"'
. "$(dirname "$0")/../requests.sh"
need_type account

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
echo "# A transfer is a transaction: it changes both accounts, and a retry changes nothing"
run 200 "$alice" deposit pay-5 '{"amount":100}'
as_customer run 200 "$alice" transfer move-1 "{\"to\":\"$bob\",\"amount\":30}"
as_customer run 200 "$alice" transfer move-1 "{\"to\":\"$bob\",\"amount\":30}"

echo
echo "# If either account rejects it, neither balance changes"
as_customer run 422 "$alice" transfer move-2 "{\"to\":\"$bob\",\"amount\":500}"
contains insufficient_funds
as_customer run 422 "$alice" transfer move-3 "{\"to\":\"x$alice\",\"amount\":30}"
contains entity-not-found
as_customer request 200 GET "/v1/entities/account/$alice"
contains '"balance":70,'
request 200 GET "/v1/entities/account/$bob"
contains '"balance":-99970,'

echo
echo "# The receiving half is internal, so no client can send it"
run 404 "$bob" receive move-4 '{"amount":30}'

if [ -n "$customer_token" ]; then
  echo
  echo "# Alice's token can pay Bob, but cannot spend his money, read his account or make a deposit"
  as_customer run 403 "$bob" transfer move-5 "{\"to\":\"$alice\",\"amount\":30}"
  as_customer request 403 GET "/v1/entities/account/$bob"
  as_customer run 403 "$alice" deposit pay-6 '{"amount":30}'
fi

echo
echo "All responses are as expected."
