# shellcheck shell=bash
# The target directory, which all working trees of a user share.

# Waits until no other ./dev uses it, because a build replaces the programs of running tests.
claim_target() {
    local lock="$CARGO_TARGET_DIR/dev.lock"
    mkdir -p "$CARGO_TARGET_DIR"
    flock --nonblock "$lock" true || say "waiting for another ./dev that uses $CARGO_TARGET_DIR" >&2
    # Another process holds the lock, so that no daemon inherits it. tail would exit when its output is closed.
    read -r LOCK_HOLDER < <(exec flock "$lock" sh -c "echo \$\$; exec tail --pid=$$ --sleep-interval=0.1 -f /dev/null >/dev/null" </dev/null 2>&-)
    git rev-parse --git-dir >/dev/null 2>&1 || return 0 # an archive of the source
    file_times restore
    IS_TARGET_CLAIMED=yes
}

unlock_target() {
    release_target
    IS_TARGET_CLAIMED=""
    kill "$LOCK_HOLDER"
}

release_target() {
    [ -z "${IS_TARGET_CLAIMED:-}" ] || file_times save
}

file_times() { python3 scripts/file-times.py "$1" "$CARGO_TARGET_DIR/file-times.json"; }
