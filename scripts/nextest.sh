# shellcheck shell=bash
# Runs Rust tests with cargo-nextest (.config/nextest.toml).

readonly REPORTS="$PWD/target/test-results"

begin_tests() {
    mkdir -p "$REPORTS"
    export RUST_BACKTRACE=0 # backtraces of the test harness would hide the failure message
    export FLEET_TEST_LOGS="${FLEET_TEST_LOGS:-$REPORTS/logs}" FLEET_BIN_DIR="${FLEET_BIN_DIR:-$(bin_dir)}"
    # Short, because the path of a socket has at most 107 bytes. Frontends have other users.
    TEST_TMP=$(mktemp -d -t f.XXX)
    chmod 1777 "$TEST_TMP"
}

# nextest NAME ARGUMENT...: runs tests and adds their results to the totals.
nextest() {
    local name="$1" began=$SECONDS status=0 profile=default options=() passed failed
    shift
    [ -z "${FLEET_LONG:-}$FILTER" ] || { profile=long && options=(--run-ignored all); }
    [ -z "$FILTER" ] || options+=(--no-tests pass) # another program may have the test
    local junit="target/nextest/$profile/junit.xml" lines="$LOG_DIR/nextest"
    rm -f -- "$junit"
    TMPDIR=$TEST_TMP cargo nextest run --cargo-quiet --color never --show-progress counter --profile "$profile" \
        --status-level pass --final-status-level none --failure-output never "${options[@]}" "$@" \
        </dev/null 2>&1 | filter_test_status || status=$?
    if [ ! -e "$junit" ]; then
        fail "$name" "no test has run"
        return
    fi
    python3 scripts/test-report.py "$junit" "$REPORTS/times.tsv" "$LOG_DIR/failures" | tee -a "$RESULTS" >"$lines"
    [ "$profile" = long ] || list_long_tests "$@"
    cp "$junit" "$REPORTS/${name// /-}.xml"
    read -r _ passed failed _ < <(tail -n 1 "$lines")
    if [ "$status" -eq 0 ]; then
        say "ok    $name: $passed passed ($((SECONDS - began)) s)"
    elif [ "$failed" -eq 0 ]; then
        fail "$name" "cargo-nextest ended with status $status"
    else
        say "FAIL  $name: $passed passed, $failed failed ($((SECONDS - began)) s)"
    fi
}

list_long_tests() {
    cargo nextest list --cargo-quiet --color never --run-ignored only --message-format oneline "$@" 2>/dev/null |
        sed 's/.*/0\tlong\t&\t/' | tee -a "$REPORTS/times.tsv" | awk 'END { print "count 0 0", NR }' >>"$RESULTS"
}

# Turns the lines of passed tests into a count for the progress reports. nextest counts a skipped test as passed.
filter_test_status() {
    local line passed='^ +(PASS|LEAK) \[[^]]*\] \( *([0-9]+)/([0-9]+)\)' routine='^ *(Nextest run|Starting|Summary|─)'
    while IFS= read -r line; do
        if [[ $line =~ $passed ]]; then
            echo "${BASH_REMATCH[2]} of ${BASH_REMATCH[3]} ended" >>"$LOG_DIR/progress"
        elif ! [[ $line =~ $routine ]]; then
            printf '%s\n' "$line"
        fi
    done
}

# A test that is killed, as after its time-out, cannot remove its nodes and network namespaces.
clean_up_tests() {
    [ -n "${TEST_TMP:-}" ] || return 0
    local socket name
    # `fleetd stop` also ends containers, and removes cgroups and mounts.
    find "$TEST_TMP" -maxdepth 4 -path '*/run/agent.sock' | while read -r socket; do
        timeout 30 "$(bin_dir)/fleetd" stop --data-dir "${socket%/run/*}" || true
    done
    grep -lsF "$TEST_TMP/" /proc/[0-9]*/cmdline | cut -d / -f 3 | xargs -r kill -KILL || true
    # A namespace is named after the pid of its test.
    ip netns list | while read -r name _; do
        if [[ $name =~ ^fleet-([0-9]+)- && ! -e /proc/${BASH_REMATCH[1]} ]]; then ip netns delete "$name" || true; fi
    done
    rm -rf --one-file-system -- "$TEST_TMP" || true
} >/dev/null 2>&1
