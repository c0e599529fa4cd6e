# shellcheck shell=bash disable=SC2154 # follows postgres-shared.sh
# The tools with which the leader archives WAL and replays it. They are not part of the server's script, so that they
# also work with a server that an earlier version has started.
export PGDATABASE=postgres PGAPPNAME=fleet
export PGOPTIONS='-c statement_timeout=0 -c default_transaction_read_only=off -c client_min_messages=warning'

# One line: the timeline, the size of a segment, the flushed position, and a word that changes with each commit.
readonly STATUS="SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int,
    pg_size_bytes(current_setting('wal_segment_size')), pg_current_wal_flush_lsn() - '0/0', pg_current_snapshot()"

query() { batch --quiet --no-align --tuples-only --field-separator=' ' "$@"; }

do_wal_prepare() {
    [ "$(query --command='SHOW server_version_num')" -ge 130000 ] || fail "this needs PostgreSQL 13 or newer"
    allow_replication
    query --command='SELECT pg_reload_conf()' >/dev/null
}

# wal_status POSITION: keeps the WAL from that position on. Prints the status, and the history of the timeline.
do_wal_status() {
    query --set=position="$1" >/dev/null <<'SQL'
SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
WHERE slot_name = 'fleet_archive' AND wal_status = 'lost';
SELECT pg_create_physical_replication_slot('fleet_archive', true)
WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'fleet_archive');
SELECT pg_replication_slot_advance(slot_name, :'position') FROM pg_replication_slots
WHERE slot_name = 'fleet_archive' AND restart_lsn < :'position';
SQL
    status=$(query --command="$STATUS")
    echo "$status"
    cat "$data/pg_wal/$(printf %08X "${status%% *}").history" 2>/dev/null || true
}

do_wal_release() {
    query --command="SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = 'fleet_archive'"
}

# Commits a transaction, which a synchronous standby then has too, and ends the segment. Prints a time before that
# commit in milliseconds, the word that changes with each commit, and the position at which the segment's WAL ends.
do_wal_switch() {
    query <<'SQL'
SET synchronous_commit = on;
SELECT floor(extract(epoch FROM now()) * 1000)::bigint FROM pg_logical_emit_message(true, 'fleet', '');
SELECT pg_current_snapshot();
SELECT pg_switch_wal() - '0/0';
SQL
}

# wal_read NAME BYTES: exits with 44 if the file is gone. The server renames a segment before it overwrites it.
do_wal_read() {
    local status=0
    head -c "$2" "$data/pg_wal/$1" || status=$?
    [ -e "$data/pg_wal/$1" ] || exit 44
    exit "$status"
}

do_base_size() { query --command='SELECT sum(pg_database_size(oid)) FROM pg_database'; }

do_base_backup() { exec pg_basebackup --pgdata=- --format=tar --wal-method=none --checkpoint=fast --no-manifest --no-password; }

do_base_unpack() {
    rm -rf "$staging"
    mkdir -m 700 "$staging"
    tar -x -o -f - -C "$staging"
    # tar stops at the end marker.
    cat >/dev/null
    touch "$staging/recovery.signal"
    echo 'local all all trust' >"$staging/fleet.hba"
    give_to_server "$staging"
}

# start_staged OPTION...: runs a second server on $staging that only this script reaches, and waits until it accepts
# writes. The path of a socket has a limited length, hence /proc.
start_staged() {
    cd "$staging" || exit
    export PGHOST=/proc/self/cwd
    log=$volume/replay.log
    as_server postgres -D "$staging" -c listen_addresses= -c unix_socket_directories=. -c hba_file="$staging/fleet.hba" \
        -c hot_standby=off -c archive_mode=off -c synchronous_standby_names= -c max_logical_replication_workers=0 \
        -c logging_collector=off "$@" </dev/null >"$log" 2>&1 &
    server=$!
    until pg_isready --quiet; do
        kill -0 "$server" 2>/dev/null || fail "the replay failed: $(grep -v 'database system is\|standby mode' "$log" | tail -n 5)"
        sleep 0.2
    done
}

stop_staged() {
    kill -s INT "$server"
    wait "$server"
    rm "$log"
}

# wal_replay TIME IS_LATEST: prints the name of each file that the server needs. The answer is a line with its size, or
# with 0 if the archive lacks it, and then its content. A status above 125 ends the server instead of only the replay.
do_wal_replay() {
    local size target=$1
    [ "$2" = false ] || target=
    size=$(LC_ALL=C pg_controldata "$staging" | sed -n 's/^Bytes per WAL segment: *//p')
    exec 3<&0 4>&1 >&2
    start_staged -c recovery_target_time="$target" -c recovery_target_inclusive=off -c recovery_target_action=promote \
        -c restore_command="echo %f >&4; read -r n <&3 || exit 200; [ \$n != 0 ] || exit 1; head -c \$n <&3 >%p || exit 200
            case %f in *.history) ;; *) truncate -s $size %p || exit 200 ;; esac"
    # With a target, the server checks this itself.
    if [ -z "$target" ] && [ "$(query --command="SELECT pg_last_xact_replay_timestamp() >= '$1'")" != t ]; then
        fail "the WAL in the bucket ends before $1"
    fi
    # As after loading a dump, the copy must not take the changes that are meant for the original.
    query <<<"ALTER ROLE app PASSWORD '$FLEET_PASSWORD'; UPDATE pg_subscription SET subenabled = false"
    stop_staged
}

do_staged_sql() {
    start_staged
    do_sql
    stop_staged
}

# The next start takes the replayed data.
do_staged_finish() {
    rm "$staging/fleet.hba"
    flush
    mv "$staging" "$volume/replayed"
    flush
}

do_analyze() { vacuumdb --all --analyze-only --quiet --no-password; }
