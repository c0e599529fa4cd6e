# shellcheck shell=bash disable=SC2154 # follows common.sh
set -o pipefail
# The server of a replay has only a socket, whose name needs a number.
[ -z "${FLEET_REPLAY:-}" ] || PORT=5432
export PGHOST=127.0.0.1 PGPORT=$PORT PGUSER=app PGPASSWORD=$FLEET_PASSWORD PGDATABASE=app
database=${FLEET_DATABASE:-app}

# Debian installs each major version in its own directory.
if ! in_image; then
    version=$(cat "$data/PG_VERSION" 2>/dev/null) || version=$FLEET_PACKAGE_VERSION
    if [ -z "$version" ]; then
        pattern='/usr/lib/postgresql/*/bin/postgres'
        [ "$0" != postgis ] || pattern='/usr/share/postgresql/*/extension/postgis.control'
        version=$(compgen -G "$pattern" | cut -d / -f 5 | sort -V | tail -n 1) || fail "no package is installed"
    fi
    [ -x "/usr/lib/postgresql/$version/bin/postgres" ] || fail "install the package postgresql-$version"
    PATH=/usr/lib/postgresql/$version/bin:$PATH
fi

# The tools need no password there, so no SQL can lock them out by changing it. pg_rewind would fail
# at a socket in the data. The path of a socket has a limited length, hence /proc.
sockets=$volume/socket
use_socket() { exec 9<"$sockets" && export PGHOST=/proc/self/fd/9; }
[ ! -S "$sockets/.s.PGSQL.$PORT" ] || use_socket

do_serve() {
    # A replay starts its own server, so it need not wait for an empty one.
    if [ -n "${FLEET_REPLAY:-}" ]; then
        open_volume
        exec sleep 2147483647
    fi
    # The scripts of the entrypoint connect through the socket of the image.
    unset PGHOST PGDATABASE
    exec 9<&-
    if [ -d "$volume/replayed" ]; then
        rm -rf "$data"
        mv "$volume/replayed" "$data"
        flush
    fi
    prepare_role
    export PGDATA=$data
    choose_altered_settings || true
    configure
    configure_role
    if is_rotating && [ ! -e "$data/standby.signal" ]; then repair_account; fi
    rm -rf "$sockets"
    mkdir -m 700 "$sockets"
    give_to_server "$sockets"
    local directories=../socket
    if in_image; then directories+=,$(as_server postgres -C unix_socket_directories 2>/dev/null || true); fi
    # Arguments override ALTER SYSTEM.
    local options=(-c listen_addresses='*' -c port="$PORT" -c unix_socket_directories="${directories%,}")
    # The server must not become the parent of this process, whose end it could take for a crash.
    (rebuild_stale_indexes &)
    if in_image; then exec_entrypoint postgres "${options[@]}"; fi
    # SIGTERM would wait for all clients to disconnect. An image has STOPSIGNAL for this.
    postgres "${options[@]}" &
    server=$!
    trap 'kill -s INT "$server"; wait "$server"; exit' TERM
    wait "$server"
}

# ALTER SYSTEM can store settings with which the server does not start. After two starts that have
# not ended, this returns to the settings of the last one that has.
choose_altered_settings() (
    cd "$volume" || exit
    local current=data/postgresql.auto.conf
    [ -e starts ] || rm -f failed.conf
    echo >>starts
    if [ "$(wc -l <starts)" -gt 2 ] && [ "$(grep -sv '^#' "$current")" != "$(grep -sv '^#' working.conf)" ]; then
        echo "$0: starting without the last changes of ALTER SYSTEM; they are in $volume/failed.conf" >&2
        cp "$current" failed.conf && { cat working.conf 2>/dev/null || true; } >"$current"
    fi
    cp "$current" starting.conf
)

end_start() (
    cd "$volume" || exit
    [ -e starts ] && rm starts && mv starting.conf working.conf
)

# Sets the password, and undoes what else keeps fleet from connecting. The single-user mode needs no
# login, and continues after an error, such as that the database exists.
repair_account() (
    give_to_server "$data"
    as_server postgres --single -c synchronous_commit=local -c default_transaction_read_only=off -c exit_on_error=off \
        -c log_statement=none -c log_min_duration_statement=-1 -c log_min_messages=fatal template0 >/dev/null <<SQL
ALTER ROLE app LOGIN SUPERUSER REPLICATION VALID UNTIL 'infinity' PASSWORD '$FLEET_PASSWORD'
CREATE DATABASE postgres TEMPLATE template0
ALTER DATABASE postgres ALLOW_CONNECTIONS true
SQL
)

# Writes fleet.conf. ALTER SYSTEM overrides it, because the server reads postgresql.auto.conf last.
configure() (
    cd "$data" || exit
    umask 077
    {
        if [ -n "${FLEET_TLS_PEM:-}" ] && ! is_configured ssl; then
            printf '%s\n' "$FLEET_TLS_PEM" >fleet.pem
            printf "ssl = on\nssl_cert_file = 'fleet.pem'\nssl_key_file = 'fleet.pem'\n"
        fi
        if [ -n "$memory" ]; then
            default shared_buffers "$((memory / 4))MB"
            default effective_cache_size "$((memory * 3 / 4))MB"
            default maintenance_work_mem "$((memory < 16384 ? memory / 16 : 1024))MB"
        fi
        # The default of 1 GB would leave a small volume no room for tables.
        if [ -n "$volume_size" ] && [ "$volume_size" -lt 8192 ]; then
            default max_wal_size "$((volume_size / 8))MB"
        fi
        settings | sed -E "s/['\\\\]/&&/g; s/^([^ ]+) (.*)/\\1 = '\\2'/"
    } >fleet.conf
    append_once postgresql.conf "include_if_exists = 'fleet.conf'"
)

# Whether the image or the user has set a parameter in postgresql.conf. initdb writes the two sizes.
is_configured() {
    grep -E "^$1[ =]" postgresql.conf | grep -Ev '^(shared_buffers = 128MB|max_wal_size = 1GB)' >/dev/null
}

default() { is_configured "$1" || echo "$1 = $2"; }

# Another image can have another C library, whose order of text makes indexes miss rows. PostgreSQL
# records the library's version since version 15.
rebuild_stale_indexes() {
    local name names version
    use_socket
    export PGOPTIONS='-c client_min_messages=error -c statement_timeout=0'
    until [ ! -e "$data/standby.signal" ] && admits_clients && pg_isready --quiet --dbname=postgres; do
        [ -d "/proc/$$" ] || return 0
        sleep 1
    done
    version=$(PGDATABASE=postgres batch -Atc 'SHOW server_version_num')
    [ "$version" -ge 150000 ] || return 0
    names=$(PGDATABASE=postgres batch -Atc 'SELECT datname FROM pg_database
        WHERE datallowconn AND datcollversion <> pg_database_collation_actual_version(oid)')
    [ -n "$names" ] || return 0
    while IFS= read -r name; do
        echo "$0: rebuilding the indexes of database $name, because the library that sorts text has changed"
        PGDATABASE=$name batch --quiet <<'SQL' || echo "$0: database $name still needs REINDEX DATABASE" >&2
REINDEX DATABASE :"DBNAME";
SELECT format('ALTER COLLATION %s.%I REFRESH VERSION', collnamespace::regnamespace, collname) FROM pg_collation
WHERE collencoding IN (-1, pg_char_to_encoding(getdatabaseencoding())) AND collprovider <> 'd'
    AND collversion <> pg_collation_actual_version(oid) \gexec
ALTER DATABASE :"DBNAME" REFRESH COLLATION VERSION;
SQL
    done <<<"$names"
}

initialise() {
    export PGDATA=$staging
    if in_image; then
        export POSTGRES_USER=app POSTGRES_PASSWORD=$FLEET_PASSWORD POSTGRES_DB=app
        # Clients and the readiness check must not reach this server, so it has another port.
        PGPORT=5433 initialise_with_entrypoint accepts_connections INT postgres
    else
        initialise_with_packages
    fi
    # The images trust connections from 127.0.0.1, which is where forwarded ones come from. The
    # method md5 uses SCRAM if the password is stored that way.
    printf 'local all all trust\nhost all all all md5\n' >"$staging/pg_hba.conf"
    # An export and an import lock every table in one transaction.
    echo 'max_locks_per_transaction = 256' >>"$staging/postgresql.conf"
}

# Gives the uid a name, because it is not in /etc/passwd.
name_user() {
    export LD_PRELOAD=libnss_wrapper.so NSS_WRAPPER_PASSWD=$TMPDIR/passwd NSS_WRAPPER_GROUP=$TMPDIR/group
    echo "postgres:x:$UID:$UID::/:/bin/false" >"$NSS_WRAPPER_PASSWD"
    echo "postgres:x:$UID:" >"$NSS_WRAPPER_GROUP"
}

initialise_with_packages() (
    name_user
    initdb --username=app --pwfile=<(echo "$FLEET_PASSWORD") --auth=scram-sha-256 \
        --encoding=UTF8 --locale=C.UTF-8 --no-sync >/dev/null
    postgres --single -c exit_on_error=on postgres <<<'CREATE DATABASE app' >/dev/null
    if [ "$0" = postgis ]; then
        postgres --single -c exit_on_error=on app <<<'CREATE EXTENSION postgis' >/dev/null
    fi
)

accepts_connections() { reply=$(pg_isready --host=127.0.0.1 --dbname=postgres) || fail "$reply"; }

log_in() { PGHOST=127.0.0.1 PGDATABASE=postgres PGCONNECT_TIMEOUT=5 batch --command=SELECT 2>&1; }

do_ready() {
    [ -z "${FLEET_REPLAY:-}" ] || return 0
    accepts_connections
    end_start || true
    if is_rotating; then
        # A standby gets the password from its primary.
        if reply=$(log_in); then end_rotation; elif [ ! -e "$data/standby.signal" ]; then fail "$reply"; fi
    fi
    refresh_wal_limits >/dev/null 2>&1 || true
    [ -z "${FLEET_SEALED:-}" ] && [ "${FLEET_ROLE:-}" != unknown ] || return 0
    admits_clients || [ -e "$data/standby.signal" ] || fail "it waits for its standby"
}

do_inspect() {
    local refusal='password authentication failed|not permitted to log in|"postgres" (does not exist|is not currently)'
    if [[ $(log_in) =~ $refusal ]]; then echo login; fi
    [ ! -e "$volume/failed.conf" ] || echo settings
}

do_console() {
    [ -t 0 ] || { PGDATABASE=${1:-$database} batch --file=-; return; }
    PGDATABASE=${1:-$database} exec psql
}

# A transaction that the script leaves open would be rolled back without an error.
do_sql() { PGDATABASE=${1:-$database} batch --file=- --command='SET client_min_messages = error; COMMIT'; }

batch() { psql --no-psqlrc --no-password --set=ON_ERROR_STOP=1 "$@"; }

do_export() { PGDATABASE=${1:-$database} exec pg_dump --no-owner --no-acl; }

do_import() {
    local before=(--command=BEGIN)
    if [ "${1:-}" = --replace ]; then
        before+=(--command="$EMPTY_DATABASE")
        shift
    fi
    receive
    local magic
    magic=$(head -c 5 "$file" | tr -d '\0')
    # pg_restore can loop endlessly on a tar archive that lacks its final empty blocks.
    if [ "$magic" = toc.d ] && [ "$(tail -c 1024 "$file" | tr -d '\0' | wc -c)" != 0 ]; then
        fail "the archive is incomplete; nothing was changed"
    fi
    if [ "$magic" = PGDMP ] || [ "$magic" = toc.d ]; then
        convert unpack_archive || fail "pg_restore $(cat "$data/PG_VERSION") cannot read the archive; nothing was changed." \
            "If a newer version wrote it, use that to convert it: pg_restore -f - FILE"
    fi
    if starts_with '^-- PostgreSQL database cluster dump'; then
        fail "the input is from pg_dumpall, and has several databases; dump one with pg_dump"
    fi
    require_end '^-- PostgreSQL database dump' '^-- PostgreSQL database dump complete'
    adapt | PGDATABASE=${1:-$database} batch --quiet --no-align --tuples-only "${before[@]}" --file=- \
        --command="$FINISH_IMPORT" --command=COMMIT |
        sed -n 's/^fleet: //p' >&2 || fail "nothing was changed"
}

# Before version 12, pg_restore takes - for the name of a file.
unpack_archive() {
    local output=(--file=-)
    [[ ! $(pg_restore --version) =~ \)\ (9|10|11)\. ]] || output=()
    env -u PGDATABASE pg_restore ${output[@]+"${output[@]}"} "$file"
}

# Heroku's event triggers need its roles, and its apps expect extensions from the schema heroku_ext.
readonly FINISH_IMPORT="
    SET client_min_messages = warning;
    DO \$\$ DECLARE name text; BEGIN
        IF current_setting('fleet.is_complete', true) IS DISTINCT FROM 'yes' THEN
            RAISE 'the input was not loaded to its end';
        END IF;
        FOR name IN SELECT evtname FROM pg_event_trigger WHERE evtfoid::regproc::text ~ '^_heroku[.]' LOOP
            EXECUTE format('DROP EVENT TRIGGER %I', name);
        END LOOP;
        IF EXISTS (SELECT FROM pg_namespace WHERE nspname = 'heroku_ext') AND NOT EXISTS (
            SELECT FROM pg_db_role_setting JOIN pg_database AS d ON d.oid = setdatabase
            WHERE datname = current_database() AND setconfig::text ~ 'search_path='
        ) THEN
            EXECUTE format('ALTER DATABASE %I SET search_path = \"\$user\", public, heroku_ext', current_database());
        END IF;
    END \$\$;
    SELECT 'fleet: the dump names roles that do not exist here; their privileges were skipped, and app owns their objects'
    WHERE current_setting('fleet.lacks_roles', true) = 'yes'"

readonly EMPTY_DATABASE="
    SET client_min_messages = warning;
    DO \$\$ DECLARE name text; BEGIN
        FOR name IN SELECT nspname FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema\$)' LOOP
            EXECUTE format('DROP SCHEMA IF EXISTS %I CASCADE', name);
        END LOOP;
        PERFORM lo_unlink(oid) FROM pg_largeobject_metadata;
    END \$\$;
    CREATE SCHEMA public;"

# The role app exists in every instance, with its own password. Other roles may exist too, and the
# role postgres of old images cannot be dropped.
do_dump() {
    local options=(--clean --if-exists)
    # With a random key, unchanged data would be stored and backed up again. The key keeps a server
    # from running commands where its dump is loaded, which the superuser app can do anyway.
    [[ $(pg_dumpall --help) != *--restrict-key* ]] || options+=(--restrict-key=fleet)
    # shellcheck disable=SC2016
    pg_dumpall "${options[@]}" | LC_ALL=C sed -E '1,/^\\connect /{
        /^(DROP ROLE |ALTER ROLE app WITH )/d
        s/^CREATE ROLE .*;$/DO $role$ BEGIN & EXCEPTION WHEN duplicate_object THEN END $role$;/
    }'
}

do_restore() {
    receive
    require_end '' '^-- PostgreSQL database cluster dump complete'
    export PGOPTIONS='-c client_min_messages=warning' PGDATABASE=postgres
    # The dump drops and creates postgres and template1, so an interruption can leave one missing.
    batch --command='SELECT' >/dev/null 2>&1 || PGDATABASE=template1
    # It does not drop databases that it lacks, and cannot drop templates such as template_postgis.
    batch --quiet >/dev/null <<'SQL'
SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname IS NOT NULL AND pid <> pg_backend_pid();
SELECT format('CREATE DATABASE %I TEMPLATE template0', name) FROM unnest(ARRAY['postgres', 'template1']) AS name
WHERE name NOT IN (SELECT datname FROM pg_database) \gexec
SELECT format('ALTER DATABASE %I IS_TEMPLATE false', datname), format('DROP DATABASE %I', datname)
FROM pg_database WHERE datname NOT IN ('postgres', 'template0', 'template1') \gexec
SQL
    PGDATABASE=postgres batch --quiet --file=- <"$file" >/dev/null
}
