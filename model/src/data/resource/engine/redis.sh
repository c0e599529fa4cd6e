# shellcheck shell=sh disable=SC2154 # follows common.sh
export REDISCLI_AUTH="$FLEET_PASSWORD"

version=$(redis-server --version | sed 's/.* v=\([0-9]*\).*/\1/')

cli() {
    # Older clients take a password only as an argument.
    [ "$version" -ge 5 ] || set -- -a "$FLEET_PASSWORD" "$@"
    redis-cli -h 127.0.0.1 -p "$PORT" "$@"
}

# expect REPLY COMMAND...: redis-cli exits with 0 even if the server returns an error.
expect() {
    expected=$1
    shift
    reply=$(cli "$@")
    case $reply in "$expected"*) ;; *) fail "$*: $reply" ;; esac
}

do_serve() {
    prepare_volume mkdir -m 700 "$staging"
    cd "$data" || exit
    # Version 7 moves the append-only file. If its start is undone, an older one would start empty.
    if [ "$version" -lt 7 ] && [ -d appendonlydir ] && [ ! -f appendonly.aof ]; then
        fail "the data has the format of Redis 7; deploy version 7 or newer, or restore a snapshot"
    fi
    # A write is acknowledged only when it is on disk.
    cat >redis.conf <<CONF
port $PORT
requirepass $FLEET_PASSWORD
appendonly yes
appendfsync always
save ""
repl-diskless-sync-delay 0
CONF
    # An import needs DEBUG, which is off by default since version 7.
    [ "$version" -lt 7 ] || echo 'enable-debug-command local' >>redis.conf
    if in_image && command -v docker-entrypoint.sh >/dev/null; then
        if [ "$(id -u)" = 0 ] && id redis >/dev/null 2>&1; then chown -R redis .; fi
        exec docker-entrypoint.sh redis-server "$data/redis.conf"
    fi
    exec redis-server "$data/redis.conf"
}

# The reply is LOADING until the data is in memory.
do_ready() { expect PONG PING; }

do_console() { cli; }

do_export() {
    temporary_file
    output=$(cli --rdb "$file" 2>&1) || fail "$output"
    cat "$file"
}

do_dump() { do_export; }

# An import always replaces the data.
do_import() {
    receive
    output=$(redis-check-rdb "$file" 2>&1) || fail "the input is not a complete RDB file; nothing was changed: $output"
    chmod 644 "$file"
    wait_for_rewrite
    if [ "$version" -ge 6 ]; then
        mv "$file" "$data/dump.rdb"
        expect OK DEBUG RELOAD NOSAVE
        rm "$data/dump.rdb"
        expect Background BGREWRITEAOF
    else
        # An append-only file may start with an RDB file.
        expect OK CONFIG SET appendonly no
        mv "$file" "$data/appendonly.aof"
        # The server appends to it, and may be another user.
        chmod 666 "$data/appendonly.aof"
        expect OK DEBUG LOADAOF
        expect OK CONFIG SET appendonly yes
    fi
    # The new data is durable when the append-only file has been rewritten.
    wait_for_rewrite
    case $info in *aof_last_bgrewrite_status:ok*) ;; *) fail "the data could not be written; see the log" ;; esac
}

do_restore() { do_import; }

wait_for_rewrite() {
    while info=$(cli INFO persistence); do
        case $info in *aof_rewrite_in_progress:0*aof_rewrite_scheduled:0*) return ;; esac
        sleep 0.2
    done
    fail "the server does not answer"
}
