# shellcheck shell=bash
# The steps of `./dev check`, `test` and `lint`, and the summary of their results.

readonly ADVISORIES="cargo deny: advisories" # the only step that CI may skip, because it needs the internet

# Jobs add results too, so they are kept in a file: lines of "count PASSED FAILED [LONG]", "skipped: NAME: REASON"
# and "failed: NAME".
record() { echo "$*" >>"$RESULTS"; }

# step NAME COMMAND...: runs a command and counts it as one test.
step() {
    local name="$1" began=$SECONDS
    shift
    if "$@"; then
        record count 1 0
        say "ok    $name ($((SECONDS - began)) s)"
    else
        fail "$name" "$((SECONDS - began)) s"
        return 1
    fi
}

# fail NAME DETAIL
fail() {
    record count 0 1
    record "failed: $1"
    say "FAIL  $1 ($2)"
}

# quietly COMMAND...: prints the output of a command only if it fails.
quietly() {
    local log
    log=$(mktemp -p "$LOG_DIR")
    "$@" </dev/null >"$log" 2>&1 || { tail -n 60 "$log" && false; }
}

skip() {
    record "skipped: $1: $2"
    say "skip  $1: $2"
}

# Ends the script if a test has failed. With FLEET_NO_SKIPS, a skipped test or linter counts as a failure.
summary() {
    if [ -n "${FLEET_NO_SKIPS:-}" ] && grep -qP "^skipped: (?!$ADVISORIES: )" "$RESULTS"; then
        fail "nothing may be skipped" "FLEET_NO_SKIPS is set"
    fi
    echo
    [ ! -s "$LOG_DIR/failures" ] || cat "$LOG_DIR/failures"
    sed -n 's/^skipped: /dev: &/p' "$RESULTS"
    sed -n 's/^failed: /dev: &/p' "$RESULTS"
    [ -z "${TEST_TMP:-}" ] || say "each test is listed with its result and its time in $REPORTS/times.tsv"
    awk -v seconds="$SECONDS" '$1 == "count" { passed += $2; failed += $3; long += $4 } $1 == "skipped:" { skipped++ }
        END {
            printf "%d passed, %d failed, %d skipped", passed, failed, skipped
            if (long) printf ", %d left to --long", long
            printf " (%d:%02d)\n", seconds / 60, seconds % 60
            exit failed > 0
        }' "$RESULTS" || exit
}
