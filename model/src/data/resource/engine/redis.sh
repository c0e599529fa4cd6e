# shellcheck shell=sh disable=SC2154 # follows common.sh
# For Redis and Valkey, whose programs and user are named after $0.
[ -z "$FLEET_PASSWORD" ] || export REDISCLI_AUTH="$FLEET_PASSWORD"

version=$("$0-server" --version | sed 's/.* v=\([0-9]*\).*/\1/')

cli() {
    # Older clients take a password only as an argument.
    [ "$version" -ge 5 ] || [ -z "$FLEET_PASSWORD" ] || set -- -a "$FLEET_PASSWORD" "$@"
    "$0-cli" -h 127.0.0.1 -p "$PORT" "$@"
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
    configure
    if in_image && command -v docker-entrypoint.sh >/dev/null; then
        if [ "$(id -u)" = 0 ] && id "$0" >/dev/null 2>&1; then chown -R "$0" .; fi
        exec docker-entrypoint.sh "$0-server" "$data/redis.conf"
    fi
    exec "$0-server" "$data/redis.conf"
}

# redis.conf keeps what CONFIG REWRITE has stored. A setting of fleet replaces the stored one only when
# it differs from that of the last start, which is in fleet.conf.
configure() {
    {
        # A write is acknowledged only when it is on disk.
        printf 'appendfsync always\nsave ""\nrepl-diskless-sync-delay 0\n'
        [ -z "${FLEET_CACHE:-}" ] || echo 'maxmemory-policy allkeys-lru'
        # At the limit, only a cache evicts keys; others refuse writes. The rest is for rewriting its file.
        [ -z "$memory" ] || echo "maxmemory $(cache_size 16 75)mb"
        settings
    } >fleet.conf.new
    touch fleet.conf redis.conf
    {
        awk '
            FILENAME == "fleet.conf" { old[$1] = $0; next }
            FILENAME == "fleet.conf.new" { new[$1] = $0; next }
            # The entrypoint of Redis 8 loads its modules, and the server exits if one is loaded twice.
            $1 == "loadmodule" && $0 != new[$1] { next }
            /^($|#|(port|requirepass|user default|protected-mode|dir|appendonly|enable-debug-command) )/ { next }
            old[$1] == new[$1]
            END { for (name in new) if (new[name] != old[name]) print new[name] }
        ' fleet.conf fleet.conf.new redis.conf
        echo "port $PORT"
        [ -n "${FLEET_CACHE:-}" ] || echo 'appendonly yes'
        if [ -n "$FLEET_PASSWORD" ]; then echo "requirepass $FLEET_PASSWORD"; else echo 'protected-mode no'; fi
        # An import needs DEBUG, which is off by default since version 7.
        [ "$version" -lt 7 ] || echo 'enable-debug-command local'
    } >redis.conf.new
    flush
    mv redis.conf.new redis.conf
    mv fleet.conf.new fleet.conf
}

# The reply is LOADING until the data is in memory.
do_ready() { expect PONG PING; }

# The rewrite keeps what CONFIG SET has changed.
do_console() {
    cli
    cli CONFIG REWRITE >/dev/null 2>&1 || true
}

save() {
    temporary_file
    output=$(cli --rdb "$file" 2>&1) || fail "$output"
}

do_export() {
    save
    cat "$file"
}

# Leaves out the optional fields at the start, such as the time, so that unchanged data gives the same
# dump, which is stored and backed up once. A checksum of 0 means none; the snapshot has its own.
do_dump() {
    save
    start=$(head -c 512 "$file" | od -An -v -tu1 | awk '
        function after_string(at) {
            if (byte[at] < 64) return at + 1 + byte[at]
            if (byte[at] == 192 || byte[at] == 193) return at + byte[at] - 190
            if (byte[at] == 194) return at + 5
            if (byte[at] == 195 && byte[at + 1] < 64 && byte[at + 2] < 64) return at + 3 + byte[at + 1]
            return count
        }
        { for (i = 1; i <= NF; i++) byte[count++] = $i + 0 }
        END {
            for (at = 9; at < count && byte[at] == 250;) at = after_string(after_string(at + 1))
            if (at < count) print at
        }')
    # A file of another form stays as it is.
    if [ -z "$start" ] || [ "$(tail -c 9 "$file" | od -An -N1 -tu1 | tr -d ' ')" != 255 ]; then
        cat "$file"
        return
    fi
    head -c 9 "$file"
    head -c 8 /dev/zero | dd of="$file" bs=1 seek=$(($(wc -c <"$file") - 8)) conv=notrunc 2>/dev/null
    tail -c +$((start + 1)) "$file"
}

# An import always replaces the data.
do_import() {
    receive
    output=$("$0-check-rdb" "$file" 2>&1) || fail "the input is not a complete RDB file; nothing was changed: $output"
    chmod 644 "$file"
    # The file replaces the data by a rename, which is atomic only within the volume.
    mkdir -p "$volume/scratch"
    mv "$file" "$volume/scratch/$$.rdb" || { rm -f "$volume/scratch/$$.rdb"; fail "nothing was changed"; }
    file=$volume/scratch/$$.rdb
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
