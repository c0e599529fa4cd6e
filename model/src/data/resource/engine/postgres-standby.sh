# shellcheck shell=bash disable=SC2154 # follows postgres-shared.sh
# Starts a server in the role that FLEET_ROLE names: primary, standby, unknown (leave the data as it is), or none.
# While the server runs, its worker takes over.

# These files are outside the data, because pg_basebackup and pg_rewind would copy those of the other server.
control=$volume/control

# Makes $data usable in the role.
prepare_role() {
    [ ! -e "$volume/rewinding" ] || fail "pg_rewind has not completed, so this copy is unusable"
    if [ "${FLEET_ROLE:-}" = standby ]; then
        upstream="host=$FLEET_PRIMARY_HOST port=$FLEET_PRIMARY_PORT user=app dbname=postgres sslmode=disable"
        upstream+=" application_name=$FLEET_STANDBY connect_timeout=10"
        prepare_volume copy_primary
    elif [ -n "${FLEET_HAS_DATA:-}" ]; then
        prepare_volume fail "the volume has no data"
    else
        prepare_volume initialise
    fi
    # No other server has the volume, but after a crash another process may have the recorded pid.
    rm -f "$data/postmaster.pid" "$data"/.s.PGSQL.*
    case ${FLEET_ROLE:-} in
        standby) [ -e "$data/standby.signal" ] || rewind ;;
        # The worker cannot promote a server that lacks the password, which the former primary did not send.
        primary) if is_rotating && [ -e "$data/standby.signal" ]; then mv "$data"/{standby,recovery}.signal; fi ;;
        '')
            rm -rf "$data"/pg_replslot/fleet_standby_*
            # The copy of a standby replays its WAL, and then accepts writes.
            if [ -d "$control" ] && [ -e "$data/standby.signal" ]; then mv "$data"/{standby,recovery}.signal; fi
            ;;
    esac
}

# bash handles a signal only when the command in the foreground has ended.
interruptible() {
    trap 'exit 1' INT TERM
    "$@" &
    wait "$!"
}

wait_for_primary() {
    echo "$0: waiting for the primary"
    until [ "$(batch -At --dbname="$upstream" --command="SELECT NOT pg_is_in_recovery()
        FROM pg_replication_slots WHERE slot_name = '$FLEET_STANDBY'" 2>/dev/null)" = t ]; do
        sleep 0.5
    done
}

copy_primary() {
    interruptible wait_for_primary
    echo "$0: copying the data of the primary"
    interruptible pg_basebackup --dbname="$upstream" --pgdata="$staging" --slot="$FLEET_STANDBY" \
        --checkpoint=fast --no-manifest --no-sync --no-password
    touch "$staging/standby.signal"
    mkdir -p "$control"
}

# Undoes what this former primary has written after the other server took over.
rewind() {
    local PGOPTIONS='-c statement_timeout=0'
    export PGOPTIONS
    interruptible wait_for_primary
    # pg_rewind reads the timeline of the last checkpoint.
    interruptible batch --quiet --dbname="$upstream" --command=CHECKPOINT
    give_to_server "$data"
    touch "$volume/rewinding"
    flush
    interruptible as_server pg_rewind --target-pgdata="$data" --source-server="$upstream"
    rm -rf "$data"/pg_replslot/*
    touch "$data/standby.signal"
    flush
    rm "$volume/rewinding"
}

configure_role() (
    umask 077
    if [ -z "${FLEET_ROLE:-}${FLEET_SEALED:-}" ] && { [ ! -d "$control" ] || [ ! -e "$data/recovery.signal" ]; }; then
        rm -rf "$control"
        exit
    fi
    mkdir -p "$control"
    cd "$control" || exit
    printf 'local all,replication all trust\nhost replication,postgres app all md5\n' >closed
    # The worker has the server run this too: sh set STANDBY ADMITS
    cat >./set <<'SCRIPT'
set -e
cd "${0%/*}"
printf "synchronous_standby_names = '%s'\nfleet.awaited = '%s'\nfleet.admits = %s\n" "$1" "$1" "$2" >"$$.conf"
if [ "$2" = true ]; then ln -sf ../data/pg_hba.conf "$$.hba"; else ln -sf closed "$$.hba"; fi
mv "$$.hba" hba
mv "$$.conf" current.conf
SCRIPT
    sh ./set "${FLEET_AWAITED:-}" "${FLEET_ADMITS:-true}"
    printf "hba_file = '%s'\ninclude = 'current.conf'\n" "$control/hba" >server.conf
    [ -z "${FLEET_SEALED:-}" ] || echo 'default_transaction_read_only = on' >>server.conf
    give_to_server "$control" "$data"
    if [ "$(cut -d . -f 1 "$data/PG_VERSION")" -ge 13 ]; then
        [ -z "${FLEET_ROLE:-}" ] || allow_replication
        lines=$(replication_settings)
        echo "$lines" >>server.conf
    fi
    append_once "$data/postgresql.conf" "include_if_exists = '../control/server.conf'"
)

replication_settings() {
    printf 'wal_log_hints = on\nhot_standby = on\n'
    if [ "${FLEET_ROLE:-}" = standby ]; then
        echo "primary_conninfo = '$upstream password=$FLEET_PASSWORD options=-cwal_sender_timeout=5s'"
        echo "primary_slot_name = '$FLEET_STANDBY'"
        printf 'wal_receiver_timeout = 5s\nwal_receiver_status_interval = 1s\nwal_retrieve_retry_interval = 500ms\n'
    fi
    if [ -e "$data/recovery.signal" ]; then
        echo "restore_command = 'false'"
    elif [ ! -e "$data/standby.signal" ]; then
        return
    fi
    # A server replays WAL only if these limits are at least those of the server that wrote it.
    local pair name recorded
    for pair in max_connections max_worker_processes max_wal_senders \
        max_prepared_transactions:max_prepared_xacts max_locks_per_transaction:max_locks_per_xact; do
        name=${pair%:*}
        recorded=$(LC_ALL=C pg_controldata "$data" | sed -n "s/^${pair#*:} setting: *//p")
        [ "$(as_server postgres -C "$name" 2>/dev/null)" -ge "$recorded" ] || echo "$name = $recorded"
    done
}

admits_clients() { [ "$(readlink "$control/hba")" != closed ]; }
