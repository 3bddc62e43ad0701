# Sourced by tests/run: what only the basic suite does, and how --rest learns what it has passed.

# The scenarios that the last basic suite passed without skipping anything, dated to its start.
passed_record=target/tests-passed

# Installs MariaDB in the background. Whatever a test does not find, it skips.
prepare_basic_suite() {
  rm -f $passed_record
  touch "$scratch/began"
  unset CI TEST_REQUIRE_SERVERS
  export TEST_SKIP_LOG=$scratch/skipped
  : >"$TEST_SKIP_LOG"
  [ -n "${TEST_MARIADB_URL:-}" ] ||
    tests/tools/packages "${mariadb_packages[@]}" >"$scratch/installation" 2>&1 </dev/null ||
    touch "$scratch/not-installed" &
}

# count_passed STAGE: prints how many of its tests passed without skipping anything.
count_passed() { passed_tests "$1" | wc -l; }

passed_tests() {
  sed -n 's/^test \([^ ]*\) .*\.\.\. ok$/\1/p' "$scratch/$1/results" |
    grep -vxFf <(cut -d ' ' -f 1 "$TEST_SKIP_LOG") || true
}

finish_basic_suite() {
  local unit scenarios on_mariadb on_sqlite skipped
  unit=$(count_passed unit) scenarios=$(count_passed scenarios)
  on_mariadb=$(passed_tests scenarios | grep -c ::mariadb) || true
  on_sqlite=$((scenarios - on_mariadb))
  skipped=$(cut -d ' ' -f 1 "$TEST_SKIP_LOG" | sort -u | wc -l)
  # With one thread, a skipped test does not know its name.
  if ! grep -q '^main ' "$TEST_SKIP_LOG"; then
    passed_tests scenarios >$passed_record
    touch -r "$scratch/began" $passed_record
  fi
  if [ "$skipped" != 0 ]; then
    printf '\n== skipped\n'
    sort -u "$TEST_SKIP_LOG"
    [ ! -e "$scratch/not-installed" ] || tail -n 3 "$scratch/installation"
  fi
  cat <<END

== the basic suite passed in $SECONDS s
It ran $unit unit tests and simulations, $on_sqlite scenarios on SQLite, and $on_mariadb on MariaDB.
tests/run --all adds the lints, the checks of the repository, the doctests, the other
scenarios (MySQL, etcd, Redis, search, S3), the examples, the manual, the console, the
clients, and the fault and torture tests. It installs those servers and a browser.
$((unit + scenarios)) passed, 0 failed, $skipped skipped
END
}

# Makes the stages leave out what the basic suite has passed, for one run. They run everything if
# there is no record, or if a file has changed since.
take_passed_tests() {
  local changed
  [ -e $passed_record ] || return 0
  changed=$(find . -mindepth 1 \( -name target -o -name .git \) -prune -o \
    -type f ! -name '*.pyc' -newer $passed_record -print -quit)
  if [ -z "$changed" ]; then
    mv $passed_record "$scratch/passed"
  else
    echo "$changed has changed since the basic suite began, so its tests run again"
    rm $passed_record
  fi
}

follows_basic_suite() { [ -e "$scratch/passed" ]; }
