#!/bin/sh
# Shows the messages of a room as they are posted, until Ctrl-C:
#
#   examples/chat/follow.sh ROOM [SINCE]
#
# SINCE is a feed token or `now`. Without it, the script starts at the oldest message. If the
# connection breaks, it resumes where it stopped. BASE is the server, by default
# http://127.0.0.1:9865.
set -eu
BASE=${BASE:-http://127.0.0.1:9865}
room=$1
place=$(mktemp)
printf '%s' "${2:-}" >"$place"
trap 'rm -f "$place"' EXIT
trap 'exit 130' INT TERM

# Prints each event before saving its token, so that no event is lost if the connection breaks.
show() {
  token= event=
  while IFS= read -r line; do
    case $line in
    id:*) token=${line#id:} ;;
    data:*) event=${line#data:} ;;
    "")
      case $event in
      *'"command":"post"'*"\"room\":\"$room\""*)
        # The fields of a request are sorted, so their order is fixed.
        printf '%s\n' "$event" | sed -n 's/.*"request":{"author":"\([^"]*\)","room":"[^"]*","text":"\(\([^"\\]\|\\.\)*\)".*/\1: \2/p'
        ;;
      esac
      [ -z "$token" ] || printf '%s' "${token# }" >"$place"
      token= event=
      ;;
    esac
  done
}

while :; do
  since=$(cat "$place")
  curl -sSN "$BASE/v1/feed?types=message${since:+&since=$since}" -H 'Accept: text/event-stream' | show || true
  sleep 1
done
