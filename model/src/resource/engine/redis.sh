# shellcheck shell=sh disable=SC2154 # follows common.sh
export REDISCLI_AUTH="$FLEET_PASSWORD"

cli() { redis-cli -h 127.0.0.1 -p "$PORT" "$@"; }

# expect REPLY COMMAND...: redis-cli exits with 0 even if the server returns an error.
expect() {
    expected=$1
    shift
    reply=$(cli "$@")
    case $reply in "$expected"*) ;; *) fail "$*: $reply" ;; esac
}

major_version() { redis-server --version | sed 's/.* v=\([0-9]*\).*/\1/'; }

do_serve() {
    prepare_volume mkdir -m 700 "$staging"
    cd "$data" || exit
    # A write is acknowledged only when it is on disk. Only an import writes dump.rdb.
    cat >redis.conf <<CONF
port $PORT
requirepass $FLEET_PASSWORD
appendonly yes
appendfsync always
save ""
repl-diskless-sync-delay 0
CONF
    # An import needs DEBUG RELOAD, which is off by default since version 7.
    [ "$(major_version)" -lt 7 ] || echo 'enable-debug-command local' >>redis.conf
    if in_image && command -v docker-entrypoint.sh >/dev/null; then
        if [ "$(id -u)" = 0 ] && id redis >/dev/null 2>&1; then chown -R redis .; fi
        exec docker-entrypoint.sh redis-server "$data/redis.conf"
    fi
    exec redis-server "$data/redis.conf"
}

# The reply is LOADING until the data is in memory. Before version 5, redis-cli ignores REDISCLI_AUTH.
do_ready() {
    reply=$(printf 'AUTH %s\nEXISTS key\n' "$FLEET_PASSWORD" | cli | tail -n 1)
    case $reply in [01]) ;; *) fail "the server is not ready" ;; esac
}

do_console() { exec redis-cli -h 127.0.0.1 -p "$PORT"; }

do_export() {
    temporary_file
    output=$(cli --rdb "$file" 2>&1) || fail "$output"
    cat "$file"
}

do_dump() { do_export; }

# An import always replaces the data.
do_import() {
    [ "$(major_version)" -ge 6 ] || fail "an import needs Redis 6 or newer"
    receive
    output=$(redis-check-rdb "$file" 2>&1) || fail "the input is not a complete RDB file; nothing was changed: $output"
    chmod 644 "$file"
    mv "$file" "$data/dump.rdb"
    wait_for_rewrite
    expect OK DEBUG RELOAD NOSAVE
    rm "$data/dump.rdb"
    # The new data is durable when the append-only file has been rewritten.
    expect Background BGREWRITEAOF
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
