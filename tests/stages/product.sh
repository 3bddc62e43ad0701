# Sourced by tests/run: the stages that use the built binary from outside.

binary=target/debug/quokka

# start_with_views STORAGE [ARGUMENT...]: serves the built-in types, with the example and
# benchmark views.
start_with_views() {
  mkdir -p "$place/all-views"
  cp examples/views/*.js "$place/all-views"
  cp benches/views/*.js "$place/all-views"
  start_quokka "$@" --views "$place/all-views"
}

stage_monitoring() {
  cat >"$place/quokka.toml" <<END
calls.copy.url = "http://127.0.0.1:$(tests/tools/free-port)"
deliveries.copy = { types = ["account"], to = "copy" }
END
  start_with_views "sqlite:$place/quokka.sqlite" --config "$place/quokka.toml"
  tests/checks/monitoring "$BASE"
  tests/checks/manifests $binary
  tests/system/openapi "$BASE"
  stop_quokka
  start_quokka "sqlite:$place/catalog.sqlite" --entities examples/catalog/entities
  tests/system/openapi "$BASE"
}

# run_example SCRIPT [ARGUMENT...]
run_example() {
  "$@" >"$place/output" 2>&1 || { cat "$place/output" "$place/log" >&2 && fail "$* failed"; }
  echo "$* works"
}

# run_examples STORAGE: uses that database, and one whose name ends in _2.
run_examples() {
  local script example
  start_with_views "$1"
  for script in examples/*/try.sh; do
    [[ $script =~ /(billing|catalog)/ || -d ${script%/*}/views ]] || run_example "$script"
  done
  $binary bench --url "$BASE" --duration 1s --entities 50 --connections 8
  $binary bench --url "$BASE" --duration 1s --entities 50 --connections 8 --bulk \
    --view account_by_owner
  stop_quokka
  $binary replay --storage "$1"
  start_quokka "$1" --entities examples/catalog/entities
  run_example examples/catalog/try.sh
  stop_quokka
  # An example with views of its own gets a server of its own.
  for script in examples/*/views/../try.sh; do
    example=${script%/views/*}
    start_quokka "${1}_2" --entities "$example/entities" --views "$example/views"
    run_example "$example/try.sh"
    stop_quokka
    $binary replay --storage "${1}_2" --entities "$example/entities"
  done
}

# The server in Rust, with a view in JavaScript.
run_rust_example() {
  local token
  mkdir "$place/views"
  echo 'export default { from: ["counter"], columns: { total: "integer" },
    map: ({ entity_id, state }) => ({ key: entity_id, set: state }) };' >"$place/views/total.js"
  QUOKKA_STORAGE__URL=sqlite:$place/rust.sqlite QUOKKA_VIEWS__PATH=$place/views \
    start_server target/debug/examples/rust_handlers
  token=$(curl -sSf "$BASE/v1/entities/counter/c/add" -H 'Content-Type: application/json' \
    -d '{"by":2}' | sed 's/.*"token":"\([^"]*\)".*/\1/')
  curl -sSf "$BASE/v1/views/total/c?min=$token&wait=30s" | grep '"total":2'
  stop_quokka
}

stage_examples() {
  run_rust_example
  run_examples "sqlite:$place/quokka.sqlite"
  QUOKKA=$binary run_example examples/bank/try.sh --secure
  QUOKKA=$binary run_example examples/tickets/try.sh --secure
  start_database mysql9 "${TEST_MYSQL_URL:-}"
  run_examples "$url/quokka_examples"
  [ -n "${TEST_LONG:-}" ] || return 0
  start_database mariadb "${TEST_MARIADB_URL:-}"
  run_examples "$url/quokka_examples"
}

# The pages whose commands need a database server.
stage_tutorial() {
  start_database mysql9 "${TEST_MYSQL_URL:-}"
  tests/system/tutorial $binary "$url"
  tests/system/mysql-tables/run $binary "$url"
  start_database mariadb "${TEST_MARIADB_URL:-}"
  tests/system/mysql-tables/run $binary "$url"
}

stage_clusters() {
  export BINARY=$binary
  [ ${#features[@]} = 0 ] || deploy/local-cluster --once
  deploy/local-cluster --once --without-etcd
  [ -z "$has_vitess" ] || deploy/vitess --once
  [ -z "${TEST_LONG:-}" ] || TRAIN_SECONDS=1 deploy/dist/train $binary
}

stage_docs() {
  local page pages
  export TEST_BINARY=$binary
  # The stage `tutorial` runs the excluded pages.
  pages=$(grep -rlx --include='*.md' --exclude={tutorial,mysql-tables}.md '```sh' README.md docs \
    examples) || fail "found no page with commands"
  for page in $pages; do
    tests/system/readme "$page"
  done
  tests/system/types
}

stage_console() { tests/system/console/run $binary; }

stage_providers() { tests/system/providers/run $binary; }

stage_clients() {
  if python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))'; then
    clients/suite/run --binary $binary
  else
    echo "skipped: the suite of the clients, which needs Python 3.11"
  fi
}

stage_faults() {
  if [ -n "${TEST_LONG:-}" ] && tests/tools/mysql8 can-install; then
    # One scenario restores a backup with MySQL's own client programs.
    tests/tools/mysql8 install 8.4.2
    PATH=$PATH:${MYSQL8_HOME:-$HOME/.cache/mysql8}/8.4.2/bin
  fi
  tests/system/faults/run --binary $binary ${TEST_LONG:+--long}
}

# A rolling upgrade from the oldest release that allows one, with a downgrade halfway.
stage_upgrade() {
  local commit=998a0c61 old=${TEST_OLD_BINARY:-}
  if [ -z "$old" ]; then
    if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
      echo "skipped: the upgrade from 0.30.0, which needs the git history or TEST_OLD_BINARY"
      return
    fi
    # Its sources and artifacts stay in target, so that the next run does not build it again.
    local sources=target/upgrade/$commit
    mkdir -p $sources
    git archive $commit | tar -x -C $sources
    (cd $sources && CARGO_TARGET_DIR=target cargo build --locked --bin quokka)
    old=$sources/target/debug/quokka
  fi
  tests/system/faults/run --binary $binary --old-binary "$old" ${TEST_LONG:+--long} rolling_upgrade
}

stage_torture() {
  local torture=(tests/system/torture/run --binary $binary --patience 20)
  "${torture[@]}" --engines mariadb --seeds 1 --seed 8 --seconds 10
  "${torture[@]}" --serializable --engines mariadb --seeds 1 --seed 1 --seconds 10
  [ -n "${TEST_LONG:-}" ] || return 0
  "${torture[@]}" --engines sqlite,mariadb,mysql9${has_vitess:+,vitess} --seeds 2 --seconds 30 \
    --no-plants
  "${torture[@]}" --engines mariadb,mysql9 --seeds 1 --failovers 3 --no-plants
  "${torture[@]}" --engines mariadb --seeds 1 --seed 8 --seconds 10 --no-plants --without-validation
  torture+=(--serializable)
  "${torture[@]}" --engines sqlite,mariadb,mysql9${has_vitess:+,vitess} --seeds 2 --seconds 30
  "${torture[@]}" --engines mariadb,mysql9 --seeds 1 --failovers 3
  "${torture[@]}" --engines mariadb --seeds 1 --seconds 10 --without-guards
}
