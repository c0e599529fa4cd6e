# shellcheck shell=sh disable=SC2034
# The start of every engine's script. $0 is the name of the engine.
set -eu
unset FLEET_SCRIPT
volume=${FLEET_MOUNT_RESOURCE:-}
data=$volume/data
# The server's files are made here and then renamed, so that an interrupted first start leaves
# nothing that looks like a database.
staging=$volume/staging
scratch=$volume/scratch

fail() {
    echo "$0: $*" >&2
    exit 1
}

in_image() { [ "$FLEET_RUNTIME" = image ]; }

# program NAME...: prints the first of the programs that exists.
program() {
    for name in "$@"; do
        if command -v "$name"; then return; fi
    done
    fail "$1 is not installed"
}

# prepare_volume COMMAND...: unless the volume has data, runs a command that fills $staging.
prepare_volume() {
    rm -rf "$staging" "$scratch"
    # The entrypoint of an image continues as another user.
    if in_image && [ "$(id -u)" = 0 ]; then chmod 755 "$volume"; fi
    [ ! -d "$data" ] || return 0
    "$@"
    flush
    mv "$staging" "$data"
    flush
}

flush() { sync -f "$volume" 2>/dev/null || sync; }

exec_entrypoint() {
    entrypoint=$(program docker-entrypoint.sh /docker-entrypoint.sh /entrypoint.sh 2>/dev/null) ||
        fail "the image has no docker-entrypoint.sh; use one that is based on the official image"
    exec "$entrypoint" "$@"
}

# initialise_with_entrypoint CHECK SIGNAL ARGUMENT...: an image's entrypoint initialises the data and
# then becomes the server. This stops the server as soon as the check passes.
initialise_with_entrypoint() {
    check=$1 signal=$2
    shift 2
    exec_entrypoint "$@" &
    server=$!
    # Process 1 of a container ignores signals that have no handler.
    trap 'exit 1' INT TERM
    until ("$check") >/dev/null 2>&1; do
        kill -0 "$server" 2>/dev/null || fail "the initialisation failed"
        sleep 0.2
    done
    kill -s "$signal" "$server"
    wait "$server"
}

# Sets $file to the name of a file that is removed when the script exits.
temporary_file() {
    mkdir -p "$scratch"
    file=$(mktemp "$scratch/XXXXXX")
    trap 'rm -f "$file"' EXIT
    trap 'exit 1' HUP INT TERM
}

# Stores stdin in $file, so that it can be checked before it changes anything.
receive() {
    temporary_file
    cat >"$file"
    [ -s "$file" ] || fail "the input is empty"
    if begins_with "$(printf '\037\213')"; then fail "the input is compressed; pipe it through gunzip"; fi
}

begins_with() { head -c 5 "$file" | LC_ALL=C grep -q "^$1"; }

# require_end FIRST LAST: if $file starts with the first comment, it must end with the second.
require_end() {
    if [ "$(head -c 2000 "$file" | grep -ac "$1")" != 0 ] && [ "$(tail -c 2000 "$file" | grep -ac "$2")" = 0 ]; then
        fail "the dump is incomplete: its last comment is missing; nothing was changed"
    fi
}

