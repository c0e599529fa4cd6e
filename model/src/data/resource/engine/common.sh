# shellcheck shell=sh disable=SC2034
# The start of every engine's script. $0 is the name of the engine.
# A tool can run beside a server of an earlier version, which lacks newer variables and files.
set -eu
unset FLEET_SCRIPT
volume=${FLEET_MOUNT_RESOURCE:-}
data=$volume/data
# The server's files are made here and then renamed, so that an interrupted first start leaves
# nothing that looks like a database.
staging=$volume/staging
scratch=$volume/scratch
# `options.mem` in MiB, or empty.
memory=${FLEET_MEMORY:-}
# The enforced size of the volume in MiB, or empty.
volume_size=${FLEET_VOLUME_SIZE:-}

fail() {
    echo "$0: $*" >&2
    exit 1
}

in_image() { [ "$FLEET_RUNTIME" = image ]; }

# Prints a line `NAME VALUE` for each entry of `options.settings`.
settings() { [ -z "${FLEET_SETTINGS:-}" ] || printf '%s\n' "$FLEET_SETTINGS"; }

# cache_size RESERVE PERCENT: prints the MiB for the server's cache: a part of the memory that is left
# after what the server needs in any case.
cache_size() {
    size=$(((memory - $1) * $2 / 100))
    echo $((size < 8 ? 8 : size))
}

# program NAME...: prints the first of the programs that exists.
program() {
    for name in "$@"; do
        if command -v "$name"; then return; fi
    done
    fail "$1 is not installed"
}

# The entrypoint of an image continues as another user.
open_volume() { if in_image && [ "$(id -u)" = 0 ]; then chmod 755 "$volume"; fi; }

# prepare_volume COMMAND...: unless the volume has data, runs a command that fills $staging.
prepare_volume() {
    rm -rf "$staging" "$scratch"
    open_volume
    [ ! -d "$data" ] || return 0
    "$@"
    flush
    mv "$staging" "$data"
    flush
}

# Whether the server must be given $FLEET_PASSWORD, because `fleet resources rotate` has replaced it.
is_rotating() { [ -n "${FLEET_ROTATION:-}" ] && [ "$(cat "$volume/rotation" 2>/dev/null)" != "$FLEET_ROTATION" ]; }

end_rotation() { echo "$FLEET_ROTATION" >"$volume/rotation"; }

flush() { sync -f "$volume" 2>/dev/null || sync; }

find_entrypoint() {
    entrypoint=$(program docker-entrypoint.sh /docker-entrypoint.sh /entrypoint.sh 2>/dev/null) ||
        fail "the image has no docker-entrypoint.sh; use one that is based on the official image"
}

exec_entrypoint() {
    find_entrypoint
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
    # A volume with a size need not have room for both the data and a dump of it.
    if [ -n "$volume_size" ]; then scratch=${TMPDIR:-/tmp}; fi
    mkdir -p "$scratch"
    file=$(mktemp "$scratch/XXXXXX")
    trap 'rm -f "$file" "$file.new"; clean_up' EXIT
    trap 'exit 1' HUP INT TERM
}

clean_up() { :; }

# Stores stdin in $file, uncompressed, so that it can be checked before it changes anything.
receive() {
    temporary_file
    cat >"$file"
    case $(head -c 4 "$file" | od -An -tx1 | tr -d ' ') in
        1f8b*) decompress gzip ;;
        28b52ffd | 5?2a4d18) decompress zstd ;;
        fd377a58) decompress xz ;;
        425a683?) decompress bzip2 ;;
        504b0304) fail "the input is a zip archive; pipe it through: unzip -p FILE" ;;
        fffe* | feff*) fail "the input is UTF-16; pipe it through: iconv -f UTF-16 -t UTF-8 FILE" ;;
    esac
    [ -s "$file" ] || fail "the input is empty"
}

decompress() {
    command -v "$1" >/dev/null || fail "the server has no $1; pipe the input through: $1 -dc FILE"
    convert "$1" -dc || fail "$1 cannot read the input; nothing was changed"
}

# convert COMMAND...: passes $file through a command.
convert() { "$@" <"$file" >"$file.new" && mv "$file.new" "$file"; }

# starts_with PATTERN: whether one of the first lines of $file matches.
starts_with() { [ "$(head -c 2000 "$file" | LC_ALL=C grep -ac "$1")" != 0 ]; }

# adapt OPTION...: prints $file through the engine's awk program.
adapt() { LC_ALL=C awk "$@" "$FLEET_ADAPTER" <"$file"; }

# require_end FIRST LAST: if $file starts with the first pattern, it must end with the second.
require_end() {
    if starts_with "$1" && [ "$(tail -c 2000 "$file" | LC_ALL=C grep -ac "$2")" = 0 ]; then
        fail "the dump is incomplete: its last lines are missing; nothing was changed"
    fi
}

