# shellcheck shell=bash
# Functions of `./dev` that run in the background. The output of each is printed in one piece when it has ended.

declare -A JOBS=() # the pid of each running job, by its function

# start_job FUNCTION. A job gets its own session, so that all its processes can be signalled. The kernel signals it
# if this script is killed.
start_job() {
    local dir="$LOG_DIR/$1"
    mkdir "$dir" && touch "$dir/progress"
    LOG_DIR=$dir setpriv --pdeathsig TERM setsid "$BASH" dev job "$1" </dev/null >"$dir/output" 2>&1 &
    JOBS[$1]=$!
}

# run_job FUNCTION: the process that start_job starts.
run_job() {
    trap 'trap - TERM; kill -- -$$' TERM
    # A trap would have to wait for a command in the foreground.
    "$1" &
    wait $!
}

# finish_job FUNCTION: waits for the job, if it was started. A job that exits with an error counts as a failed test.
finish_job() {
    [ -n "${JOBS[$1]:-}" ] || return 0
    local status=0
    ln -sf "$1/progress" "$LOG_DIR/progress"
    wait "${JOBS[$1]}" || status=$?
    unset "JOBS[$1]"
    : >"$LOG_DIR/empty" && mv "$LOG_DIR/empty" "$LOG_DIR/progress"
    cat "$LOG_DIR/$1/output"
    [ "$status" -eq 0 ] || fail "$1" "exit status $status"
}

# Gives each job 30 s to clean up.
stop_jobs() {
    local pid deadline=$((SECONDS + 30))
    for pid in "${JOBS[@]}"; do kill "$pid" || true; done
    for pid in "${JOBS[@]}"; do
        wait "$pid" || true
        while [ "$SECONDS" -lt "$deadline" ] && kill -0 -- "-$pid"; do sleep 0.1; done
        kill -KILL -- "-$pid" || true
    done
} 2>/dev/null
