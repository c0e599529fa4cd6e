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
    # By default, GNU tar writes 10 KiB at a time.
    local options=()
    [[ $(tar --version 2>&1) != *GNU* ]] || options=(--read-full-records --record-size=256K)
    touch "$staging.unpacking"
    # The server syncs each file before it starts. By then, the disk should have most of them.
    while sleep 0.2 && [ -e "$staging.unpacking" ] && [ -d "/proc/$$" ]; do flush; done </dev/null &>/dev/null &
    tar -x -o -f - -C "$staging" ${options[@]+"${options[@]}"}
    rm "$staging.unpacking"
    # tar stops at the end marker.
    cat >/dev/null
    touch "$staging/recovery.signal"
    echo 'local all all trust' >"$staging/fleet.hba"
    # No server may ever have started with these settings.
    [ ! -e "$staging/postgresql.auto.conf" ] || mv "$staging"/{postgresql.auto.conf,fleet.auto}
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
        -c logging_collector=off -c port="$PORT" "$@" </dev/null >"$log" 2>&1 &
    server=$!
    until pg_isready --quiet; do
        kill -0 "$server" 2>/dev/null || fail "the replay failed: $(grep -v 'database system is\|standby mode' "$log" | tail -n 5)"
        sleep 0.05
    done
}

stop_staged() {
    kill -s INT "$server"
    wait "$server"
    rm "$log"
}

# wal_replay TIME IS_LATEST: prints the name of each file that the server needs. The answer is a line with its size, or
# with 0 if the archive lacks it, and then its content. A status above 125 ends the server instead of only the replay.
#
# A replay to a time stops only at the first later commit, but DROP DATABASE takes effect before its commit. If that
# has happened, this exits with 45. After another base_unpack, it then stops at the last commit before the time.
do_wal_replay() {
    local size target=() unusable
    size=$(LC_ALL=C pg_controldata "$staging" | sed -n 's/^Bytes per WAL segment: *//p')
    local fetch="echo %f >&4; read -r n <&3 || exit 200; [ \$n != 0 ] || exit 1; head -c \$n <&3 >%p || exit 200
        case %f in *.history) ;; *) truncate -s $size %p && echo %f >>fleet.read || exit 200 ;; esac"
    if [ -e "$volume/replay.end" ]; then
        target=(-c recovery_target_lsn="$(cat "$volume/replay.end")" -c recovery_target_inclusive=on)
    elif [ "$2" = false ]; then
        target=(-c recovery_target_time="$1" -c recovery_target_inclusive=off)
    fi
    exec 3<&0 4>&1 >&2
    start_staged -c restore_command="$fetch" -c recovery_target_action=promote ${target[@]+"${target[@]}"}
    unusable=$(unusable_databases)
    if [ "$2" = true ]; then
        # With a target, the server checks this itself.
        [ "$(query --command="SELECT pg_last_xact_replay_timestamp() >= '$1'")" = t ] ||
            fail "the WAL in the bucket ends before $1"
        query --command='SELECT floor(extract(epoch FROM pg_last_xact_replay_timestamp()) * 1000)::bigint' >"$volume/replay.time"
        ! grep '^damaged ' <<<"$unusable" || fail "a database cannot be opened after the replay"
    elif [ -n "$unusable" ] && [ ! -e "$volume/replay.end" ]; then
        stop_staged
        last_commit >"$volume/replay.end"
        exit 45
    elif grep '^damaged ' <<<"$unusable" || ! PGDATABASE=app query --command=SELECT; then
        fail "a database was dropped at that time; choose an earlier one"
    fi
    # As after loading a dump, the copy must not take the changes that are meant for the original.
    query <<<"ALTER ROLE app PASSWORD '$FLEET_PASSWORD'; UPDATE pg_subscription SET subenabled = false"
    stop_staged
    rm fleet.read
}

# Prints `invalid NAME` for each database that was being dropped, and `damaged NAME` for others that cannot be opened.
unusable_databases() {
    local name
    query --command="SELECT 'invalid', datname FROM pg_database WHERE datconnlimit = -2" || echo 'damaged postgres'
    query --record-separator-zero --command='SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2' |
        while IFS= read -r -d '' name; do
            PGDATABASE=$name query --command=SELECT >/dev/null </dev/null || echo "damaged $name"
        done || true
}

# Prints the position of the last commit that has been replayed. It fetches the segments again, newest first, and gives
# them one timeline, as pg_waldump needs. A record can continue in the next segment, so that is read too.
last_commit() {
    local name line file newer='' position fork
    fork=$(cat pg_wal/*.history | awk 'NF { at = $2 } END { print at }')
    mkdir fleet.wal
    while read -r name; do
        file=00000001${name:8}
        line=${fetch//%f/$name}
        sh -c "${line//%p/fleet.wal/$file}" </dev/null
        position=$(pg_waldump --rmgr=Transaction --path=fleet.wal "$file" ${newer:+"$newer"} 2>/dev/null | awk -v fork="$fork" '
            function padded(at) { split(at, half, "[/,]"); at = sprintf("x%8s%8s", half[1], half[2]); gsub(/ /, "0", at); return at }
            / desc: COMMIT/ { sub(/.* lsn: /, ""); if (padded($1) < padded(fork)) last = $1 }
            END { sub(/,/, "", last); print last }') || true
        [ -z "$position" ] || { echo "$position" && return; }
        [ -z "$newer" ] || rm "fleet.wal/$newer"
        newer=$file
    done < <(awk '{ name[substr($0, 9)] = $0 } END { for (it in name) print it, name[it] }' fleet.read | sort -r | cut -d ' ' -f 2)
    fail "the archive has no commit before that time"
}

# Prints the time of the last commit of a replay to the end, in milliseconds.
do_replay_time() { cat "$volume/replay.time"; }

do_staged_sql() {
    start_staged
    do_sql
    stop_staged
}

# The next start takes the replayed data.
do_staged_finish() {
    rm -f "$staging/fleet.hba" "$volume"/replay.*
    [ ! -e "$staging/fleet.auto" ] || mv "$staging"/{fleet.auto,postgresql.auto.conf}
    flush
    mv "$staging" "$volume/replayed"
    flush
}

do_analyze() { vacuumdb --all --analyze-only --quiet --no-password; }
