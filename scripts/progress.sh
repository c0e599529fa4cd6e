# shellcheck shell=bash
# Progress of long work, as plain lines on standard error, so that it also appears in a pipe.

readonly FIRST_REPORT=5 REPORT_INTERVAL=20 # seconds

# stages NAME FUNCTION [NAME FUNCTION]...: runs the functions in order.
stages() {
    local number=0 total=$(($# / 2)) reporter
    while [ $# -gt 0 ]; do
        number=$((number + 1))
        : >"$LOG_DIR/progress"
        report_progress "[$number/$total] $1" >&2 &
        reporter=$!
        "$2"
        # With a signal that it can catch, a subshell that has just started would run our EXIT trap.
        { kill -KILL "$reporter" && wait "$reporter"; } 2>/dev/null || true
        shift 2
    done
}

# Runs until it is killed or the script has ended. Adds the last line of $LOG_DIR/progress.
report_progress() {
    local began=$SECONDS pause=$FIRST_REPORT never elapsed detail
    # Waits with `read`, because a `sleep` process would outlive this one and keep a pipe open.
    exec {never}<> <(:)
    while ! read -r -t 1 -u "$never" && kill -0 $$ 2>/dev/null; do
        elapsed=$((SECONDS - began))
        [ "$elapsed" -ge "$pause" ] || continue
        pause=$((elapsed + REPORT_INTERVAL))
        detail=$(tail -n 1 "$LOG_DIR/progress")
        printf 'dev: %s: %s%d:%02d elapsed\n' "$1" "${detail:+$detail, }" $((elapsed / 60)) $((elapsed % 60))
    done
}

# Runs cargo without its status lines, and passes the count of its progress bar to the reports.
quiet_cargo() {
    local status=0
    {
        CARGO_TERM_PROGRESS_WHEN=always CARGO_TERM_PROGRESS_WIDTH=120 CARGO_TERM_COLOR=never \
            cargo "$@" 2>&1 >&3 3>&- | filter_cargo_status >&2 3>&- || status=$?
    } 3>&1
    : >"$LOG_DIR/progress"
    return "$status"
}

filter_cargo_status() {
    local line bar='Building \[.*\] ([0-9]+)/([0-9]+)'
    local routine='^ +(Blocking|Checking|Compiling|Downloaded|Downloading|Executable|Fetch|Finished|Updating) |^ +$'
    stdbuf -oL tr '\r' '\n' | while IFS= read -r line; do
        line=${line//$'\e[K'/}
        if [[ $line =~ $bar ]]; then
            echo "${BASH_REMATCH[1]} of ${BASH_REMATCH[2]} compiled" >>"$LOG_DIR/progress"
        elif ! [[ $line =~ $routine ]]; then
            printf '%s\n' "$line"
        fi
    done
}
