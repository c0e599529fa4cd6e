# shellcheck shell=bash
# The steps of `./dev test` and `./dev lint`, and the summary of their results.

# Jobs add results too, so they are kept in a file: lines of "count PASSED FAILED", "skipped: ..." and "failed: ...".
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

# cargo_step NAME COMMAND...: runs Rust tests and adds their results to the totals.
cargo_step() {
    local name="$1" log="$LOG_DIR/cargo" began=$SECONDS status=0 passed failed
    shift
    say "----  $name"
    "$@" 2>&1 </dev/null | tee "$log" || status=$?
    failure_output "$log" >>"$LOG_DIR/failures"
    passed=$(sum_of passed "$log")
    failed=$(sum_of failed "$log")
    # A crate that does not compile, or a test binary that dies, prints no result line.
    if [ "$status" -ne 0 ] && [ "$failed" -eq 0 ]; then failed=1; fi
    record count "$passed" "$failed"
    if [ "$status" -ne 0 ]; then
        record "failed: $name$(sed -n 's/^---- \(.*\) stdout ----$/ \1/p' "$log" | sort -u | tr -d '\n')"
        say "FAIL  $name: $passed passed, $failed failed ($((SECONDS - began)) s)"
    else
        say "ok    $name: $passed passed ($((SECONDS - began)) s)"
    fi
}

sum_of() {
    awk -v word="$1;" '/^test result:/ { for (i = 2; i <= NF; i++) if ($i == word) n += $(i - 1) } END { print n + 0 }' "$2"
}

# Prints the first 10 and the last 30 lines of the output of each failed test.
failure_output() {
    awk '
        function flush(  i) {
            for (i = 1; i <= n; i++)
                if (i <= 10 || i > n - 30) print text[i]
                else if (i == 11) print "[...]"
            n = 0
        }
        /^---- .* stdout ----$/ { flush(); inside = 1 }
        /^failures:$/ || /^test result:/ { flush(); inside = 0 }
        inside && NF { text[++n] = substr($0, 1, 400) }
        END { flush() }
    ' "$1"
}

skip() {
    record "skipped: $1: $2"
    say "skip  $1: $2"
}

summary() {
    echo
    [ ! -s "$LOG_DIR/failures" ] || cat "$LOG_DIR/failures"
    sed -n 's/^skipped: /dev: &/p' "$RESULTS"
    sed -n 's/^failed: /dev: &/p' "$RESULTS"
    awk '$1 == "count" { passed += $2; failed += $3 }
        END { printf "%d passed, %d failed\n", passed, failed; exit failed > 0 }' "$RESULTS"
}
