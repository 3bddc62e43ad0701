#!/bin/sh
# Runs the chat example against a server (BASE, by default http://127.0.0.1:9865). It creates a room
# and its first members in one bundle, follows the messages live, and sends the messages of a user
# who was offline. Each run uses a new room. Exits with 1 on any unexpected result.
set -eu
here=$(dirname "$0")
. "$here/../requests.sh"
need_type message
room="$(date +%s)-$$"
place=$(mktemp -d)
follower=
cleanup() {
  # The follower's shell and its curl process.
  [ -z "$follower" ] || { pkill -P "$follower" 2>/dev/null || true; kill "$follower" 2>/dev/null || true; }
  rm -rf "$place"
}
trap cleanup EXIT
trap 'exit 130' INT TERM

command() {
  printf '{"entity_type":"room","entity_id":"%s","command":"%s","command_id":"%s","request":%s}' "$room" "$1" "$2" "$3"
}

echo "# A room, its first members and a welcome message are created atomically"
welcome="{\"entity_type\":\"message\",\"command\":\"post\",\"command_id\":\"welcome-$room\",\"request\":{\"room\":\"$room\",\"author\":\"quokka\",\"text\":\"Welcome!\"}}"
created=$(command create c '{"title":"Animals"}')
ann=$(command join ann '{"name":"ann"}')
bob=$(command join bob '{"name":"bob"}')
post 200 /v1/bundles "{\"commands\":[$created,$ann,$bob,$welcome]}"

echo
echo "# A rejected bundle changes nothing: ann is already a member, so eve does not join either"
eve=$(command join eve '{"name":"eve"}')
again=$(command join ann-again '{"name":"ann"}')
post 422 /v1/bundles "{\"commands\":[$eve,$again]}"
curl -sS "$BASE/v1/entities/room/$room" | grep -q '"members":\["ann","bob"\]' || fail "the members should be ann and bob"

echo
echo "# A follower sees messages as they are posted"
"$here/follow.sh" "$room" >"$place/seen" 2>/dev/null &
follower=$!
"$here/write.sh" "$place/ann" "$room" ann 'Who eats "leaves"?'

echo
echo "# bob is offline, so his messages wait in the spool with their command ids"
BASE=http://127.0.0.1:9 "$here/write.sh" "$place/bob" "$room" bob 'I do.' 2>/dev/null && fail "sending should have failed"
BASE=http://127.0.0.1:9 "$here/write.sh" "$place/bob" "$room" bob 'And grass.' 2>/dev/null && fail "sending should have failed"
"$here/write.sh" "$place/ann" "$room" ann 'Anybody?'

echo
echo "# He reconnects and sends them twice, because he does not know which have arrived"
cp -r "$place/bob" "$place/bob-again"
"$here/write.sh" "$place/bob"
"$here/write.sh" "$place/bob-again"

cat >"$place/expected" <<'EXPECTED'
quokka: Welcome!
ann: Who eats \"leaves\"?
ann: Anybody?
bob: I do.
bob: And grass.
EXPECTED
tries=0
while [ "$(wc -l <"$place/seen")" -lt 5 ] && [ $tries -lt 100 ]; do
  tries=$((tries + 1))
  sleep 0.1
done
cat "$place/seen"
# bob's two messages may be in different partitions, which are not ordered relative to each other.
[ "$(sort "$place/seen")" = "$(sort "$place/expected")" ] || fail "the follower should have seen each message once"

echo
echo "# The last two messages, and the position of the earlier ones"
curl -sS "$BASE/v1/feed?types=message&order=desc&limit=2"
echo
echo
echo "All responses are as expected."
