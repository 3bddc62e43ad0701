#!/bin/sh
# Starts quokka in a container. If neither storage nor authentication is configured, the first start
# creates a token, prints it once, and stores its hash in token.toml next to the data.
set -eu
if [ "${1:-}" = serve ] && ! env | grep -qE '^QUOKKA_(AUTH|STORAGE)__'; then
  case " $* " in
  *" --config"* | *" --storage"*) ;;
  *)
    if [ ! -e token.toml ] && [ ! -e quokka-data ]; then
      quokka token new admin --role admin >token.new
      mv token.new token.toml
    fi
    [ ! -e token.toml ] || set -- "$@" --config token.toml
    ;;
  esac
fi
exec quokka "$@"
