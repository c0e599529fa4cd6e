# shellcheck shell=bash disable=SC2154 # follows common.sh
set -o pipefail
export PGHOST=127.0.0.1 PGPORT=$PORT PGUSER=app PGPASSWORD=$FLEET_PASSWORD PGDATABASE=app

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

do_serve() {
    # The scripts of the entrypoint connect through the unix socket.
    unset PGHOST PGDATABASE
    prepare_volume initialise
    # No other server has the volume, but after a crash another process may have the recorded pid.
    rm -f "$data/postmaster.pid"
    export PGDATA=$data
    if in_image; then exec_entrypoint postgres; fi
    # SIGTERM would wait for all clients to disconnect. An image has STOPSIGNAL for this.
    postgres -c listen_addresses='*' -c unix_socket_directories= &
    server=$!
    trap 'kill -s INT "$server"; wait "$server"; exit' TERM
    wait "$server"
}

initialise() {
    export PGDATA=$staging
    if in_image; then
        export POSTGRES_USER=app POSTGRES_PASSWORD=$FLEET_PASSWORD POSTGRES_DB=app
        # Clients and the readiness check must not reach this server, so it has another port.
        PGPORT=5433 initialise_with_entrypoint do_ready INT postgres
    else
        initialise_with_packages
    fi
    # The images trust connections from 127.0.0.1, which is where forwarded ones come from. The
    # method md5 uses SCRAM if the password is stored that way.
    printf 'local all all trust\nhost all all all md5\n' >"$staging/pg_hba.conf"
    # An export and an import lock every table in one transaction.
    echo 'max_locks_per_transaction = 256' >>"$staging/postgresql.conf"
}

initialise_with_packages() (
    # initdb needs a name for the uid, which is not in /etc/passwd.
    export LD_PRELOAD=libnss_wrapper.so NSS_WRAPPER_PASSWD=$TMPDIR/passwd NSS_WRAPPER_GROUP=$TMPDIR/group
    echo "postgres:x:$UID:$UID::/:/bin/false" >"$NSS_WRAPPER_PASSWD"
    echo "postgres:x:$UID:" >"$NSS_WRAPPER_GROUP"
    initdb --username=app --pwfile=<(echo "$FLEET_PASSWORD") --auth=scram-sha-256 \
        --encoding=UTF8 --locale=C.UTF-8 --no-sync >/dev/null
    postgres --single -c exit_on_error=on postgres <<<'CREATE DATABASE app' >/dev/null
    if [ "$0" = postgis ]; then
        postgres --single -c exit_on_error=on app <<<'CREATE EXTENSION postgis' >/dev/null
    fi
)

do_ready() { reply=$(pg_isready --host=127.0.0.1 --dbname=postgres) || fail "$reply"; }

do_console() {
    [ -t 0 ] || { PGDATABASE=${1:-app} batch --file=-; return; }
    PGDATABASE=${1:-app} exec psql
}

# A transaction that the script leaves open would be rolled back without an error.
do_sql() { PGDATABASE=${1:-app} batch --file=- --command='SET client_min_messages = error; COMMIT'; }

batch() { psql --no-psqlrc --no-password --set=ON_ERROR_STOP=1 "$@"; }

do_export() { PGDATABASE=${1:-app} exec pg_dump --no-owner --no-acl; }

do_import() {
    local before=()
    if [ "${1:-}" = --replace ]; then
        before=(--command="$EMPTY_DATABASE")
        shift
    fi
    receive
    if begins_with PGDMP; then fail "the input is an archive; convert it with: pg_restore --no-owner --no-acl -f -"; fi
    require_end '^-- PostgreSQL database dump' '^-- PostgreSQL database dump complete'
    # A newer pg_dump writes settings and commands that this version may not know, and PostGIS has
    # created its schemas already. Lines are emptied, not deleted, to keep the numbers in errors.
    LC_ALL=C sed -E -e '1,30s/^(SET transaction_timeout = 0;|pg_dump: .*)$//' \
        -e 's/^\\(un)?restrict [0-9A-Za-z]+$//' -e 's/^SET default_table_access_method = heap;$//' \
        -e 's/^CREATE SCHEMA (tiger|tiger_data|topology);$/CREATE SCHEMA IF NOT EXISTS \1;/' "$file" |
        PGDATABASE=${1:-app} batch --quiet --single-transaction ${before[@]+"${before[@]}"} --file=- >/dev/null
}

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
    # shellcheck disable=SC2016
    pg_dumpall --clean --if-exists | LC_ALL=C sed -E '1,/^\\connect /{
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
