#!/bin/sh
# Posts a message, or retries the messages that could not be sent:
#
#   examples/chat/write.sh SPOOL ROOM AUTHOR TEXT   add a message to the directory SPOOL, send all
#   examples/chat/write.sh SPOOL                    send all messages in SPOOL
#
# A message stays in the spool with its command id until the server has responded, so it can be
# retried without creating a duplicate. BASE is the server, by default http://127.0.0.1:9865. Exits
# with 1 if any message remains unsent.
set -eu
BASE=${BASE:-http://127.0.0.1:9865}
spool=$1
mkdir -p "$spool"
if [ $# -gt 1 ]; then
  quote() { printf '%s' "$1" | sed 's/[\\"]/\\&/g'; }
  now=$(date +%s)
  number=$(($(ls "$spool" | wc -l) + 1))
  id="$3-$now-$$-$number"
  printf '{"entity_type":"message","command":"post","command_id":"%s","request":{"room":"%s","author":"%s","text":"%s","written_at":%s000}}\n' \
    "$id" "$(quote "$2")" "$(quote "$3")" "$(quote "$4")" "$now" >"$spool/$now-$$-$number.new"
  # The rename makes the write atomic.
  mv "$spool/$now-$$-$number.new" "$spool/$now-$$-$number.json"
fi
set -- "$spool"/*.json
[ -e "$1" ] || exit 0
answers=$(cat "$@" | curl -sS "$BASE/v1/commands" -H 'Content-Type: application/x-ndjson' --data-binary @-) || exit 1
# There is one response per line, in the order of the messages. A message that is recorded, now or
# earlier, is removed from the spool.
left=0
for message in "$@"; do
  answer=$(printf '%s\n' "$answers" | head -n 1)
  answers=$(printf '%s\n' "$answers" | tail -n +2)
  case $answer in
  '{"status":200,'*) rm "$message" ;;
  *) left=1 && printf 'not sent: %s\n' "$answer" >&2 ;;
  esac
done
exit $left
