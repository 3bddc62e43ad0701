# Shell functions that every example's try.sh sources. They send requests to a server (BASE, by
# default http://127.0.0.1:9865), and print and check the responses. Set TOKEN if the server
# requires authentication, and CA to the PEM file of a private certificate authority. With --secure,
# the script starts such a server itself (QUOKKA names the binary, by default quokka). If the script
# has set `customer` and `customer_rules`, that server also has a token with those access rules,
# limited to the entities with that id.
BASE=${BASE:-http://127.0.0.1:9865}
export BASE

fail() {
  echo "$0: $*" >&2
  exit 1
}

# ask [curl arguments]: runs curl with the token and the CA
ask() {
  curl ${CA:+--cacert "$CA"} ${TOKEN:+-H "Authorization: Bearer $TOKEN"} "$@"
}

customer_token='' secure_place='' secure_pid=''

# Stops the server that `secure` started, if any.
stop_server() {
  [ -z "$secure_pid" ] || kill "$secure_pid" 2>/dev/null || true
  [ -z "$secure_place" ] || rm -rf "$secure_place"
}

# Starts a server with TLS and tokens, which runs until the script exits.
secure() {
  secure_place=$(mktemp -d)
  quokka=${QUOKKA:-quokka} place=$secure_place example=$(dirname "$0")
  trap stop_server EXIT
  "$quokka" cert ca --dir "$place" >/dev/null
  "$quokka" cert node server --host 127.0.0.1 --dir "$place" >/dev/null
  "$quokka" token new try --role service >"$place/quokka.toml" 2>"$place/token"
  printf '[tls]\ncertificate = "%s/server.pem"\nkey = "%s/server-key.pem"\n' "$place" "$place" >>"$place/quokka.toml"
  TOKEN=$(grep -o 'qk_[A-Za-z0-9_-]*' "$place/token") CA=$place/ca.pem
  if [ -n "${customer_rules:-}" ]; then
    printf '[auth.roles.customer]\nrules = [%s]\nentity = "{sub}"\n' "$customer_rules" \
      >>"$place/quokka.toml"
    "$quokka" token new "$customer" --role customer >>"$place/quokka.toml" 2>"$place/token"
    customer_token=$(grep -o 'qk_[A-Za-z0-9_-]*' "$place/token")
  fi
  [ ! -d "$example/entities" ] || set -- --entities "$example/entities"
  [ ! -d "$example/views" ] || set -- "$@" --views "$example/views"
  "$quokka" serve --config "$place/quokka.toml" --listen 127.0.0.1:0 \
    --storage "sqlite:$place/quokka.sqlite" "$@" >"$place/said" 2>"$place/log" &
  secure_pid=$!
  until BASE=$(sed -n 's/^quokka listens on //p' "$place/said") && [ -n "$BASE" ]; do
    kill -0 "$secure_pid" 2>/dev/null || { cat "$place/log" >&2; fail "the server did not start"; }
    sleep 0.1
  done
  echo "# Started a server at $BASE, with its own certificate and token"
}

# as_customer FUNCTION [arguments]: runs it with the customer's token, if there is one
as_customer() {
  service_token=${TOKEN:-}
  TOKEN=${customer_token:-$service_token}
  "$@"
  TOKEN=$service_token
}

# need_type ENTITY_TYPE: exits unless the server is running and has the type
need_type() {
  ask -sf -o /dev/null "$BASE/v1/entities/$1" ||
    fail "no server at $BASE serves $1: run 'cargo run -- serve', or set BASE=http://HOST:PORT"
}

# request STATUS METHOD PATH [curl arguments]: prints the request and its response, and exits if the
# status is not STATUS
request() {
  expected=$1 method=$2 path=$3
  shift 3
  printf '\n%s %s %s\n' "$method" "$path" "$*"
  answer=$(ask -sS -X "$method" -w '\n%{http_code}' "$@" "$BASE$path")
  printf '%s\n' "$answer"
  [ "${answer##*[!0-9]}" = "$expected" ] || fail "expected status $expected"
}

# post STATUS PATH BODY [curl arguments]
post() {
  status=$1 path=$2 body=$3
  shift 3
  request "$status" POST "$path" -H 'Content-Type: application/json' "$@" -d "$body"
}

# contains TEXT: exits unless the last response contains TEXT
contains() {
  case $answer in *"$1"*) ;; *) fail "expected $1 in the response" ;; esac
}

# field NAME: prints a string field of the last response
field() {
  printf '%s' "$answer" | sed -n "s/.*\"$1\":\"\([^\"]*\)\".*/\1/p"
}

[ "${1:-}" != --secure ] || secure
