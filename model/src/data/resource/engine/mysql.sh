# shellcheck shell=bash disable=SC2153,SC2154 # follows common.sh
set -o pipefail
# New versions of MariaDB have only the first name of each program, and MySQL only the second.
client=$(program mariadb mysql)
port=$PORT

# connect PROGRAM ARGUMENT...: the password is in a pipe, where other users cannot read it.
connect() {
    "$1" --defaults-extra-file=<(printf '[client]\npassword=%s\n' "$FLEET_PASSWORD") --protocol=tcp \
        --host=127.0.0.1 --port="$port" --user=root --default-character-set=utf8mb4 --max-allowed-packet=1G "${@:2}"
}

query() { connect "$client" --batch --raw --skip-column-names --execute="$1"; }

do_serve() {
    local daemon
    daemon=$(program mariadbd mysqld)
    if in_image; then
        # The entrypoints of MariaDB before May 2021 initialise the data only for mysqld.
        find_entrypoint
        grep -q mariadbd "$entrypoint" || daemon=$(program mysqld mariadbd)
    fi
    # Without a host cache, connections that only test the port cannot get a host blocked.
    local options=(--skip-name-resolve --host-cache-size=0 --max-allowed-packet=1G)
    configure
    local statements=
    prepare_role
    if is_rotating; then repair_account; fi
    if [ -n "$statements" ]; then
        # The server runs this file before it accepts clients, so it needs no login.
        printf 'SET sql_log_bin = 0;\n%s' "$statements" >"$volume/start.sql"
        chmod 644 "$volume/start.sql"
        options+=(--init-file="$volume/start.sql")
    fi
    if in_image; then exec_entrypoint "${daemon##*/}" "${options[@]}" --datadir="$data" --port="$port"; fi
    # A relative path of the socket is not limited by the length of the volume's path.
    exec "$daemon" --no-defaults "${options[@]}" --datadir="$data" --port="$port" --socket=mysqld.sock \
        --pid-file=mysqld.pid --character-set-server=utf8mb4
}

repair_account() {
    statements+="CREATE USER IF NOT EXISTS root@'%' IDENTIFIED BY '$FLEET_PASSWORD';
ALTER USER root@'%' IDENTIFIED BY '$FLEET_PASSWORD' /*!50706 ACCOUNT UNLOCK */ /*M!100402 ACCOUNT UNLOCK */;
ALTER USER IF EXISTS root@localhost IDENTIFIED BY '$FLEET_PASSWORD';
GRANT ALL ON *.* TO root@'%' WITH GRANT OPTION;
"
}

# Adds to $options. SET PERSIST of MySQL overrides them.
configure() {
    local name value size reserve=384
    if [[ $("$daemon" --version) == *MariaDB* ]]; then
        options+=(--log-warnings=1)
        reserve=128
    elif ! needs_binary_log; then
        # MySQL would keep each changed row for 30 days, and nothing reads that log.
        options+=(--skip-log-bin)
        rm -f "$data"/binlog.{index,[0-9]*}
    fi
    if [ -n "$memory" ] && ! { in_image && [[ $("$daemon" --print-defaults) == *innodb?buffer?pool?size* ]]; }; then
        # The server would round the size up, to a multiple of 128 MiB for each instance of the pool.
        size=$(cache_size "$reserve" 70)
        options+=(--innodb-buffer-pool-size="$((size < 128 ? size : size / 128 * 128))M")
        [ "$reserve" = 128 ] || [ "$size" -ge 8192 ] || options+=(--innodb-buffer-pool-instances=1)
    fi
    while read -r name value; do options+=("--$name=$value"); done < <(settings)
}

needs_binary_log() {
    ! grep -qE 'log.bin([= ]|$)|binlog|gtid|server.id' <<<"$(settings) $("$daemon" --print-defaults)" || return 0
    # The recovery from a crash reads the last commits from it. This byte marks a file that was not closed.
    [ -s "$data/binlog.index" ] && [[ $(cd "$data" && od -An -j21 -N1 -tu1 "$(tail -n 1 binlog.index)") == *1 ]]
}

initialise() {
    if in_image; then
        # Clients and the readiness check must not reach this server, so it has another port.
        port=3307 MYSQL_ROOT_PASSWORD=$FLEET_PASSWORD MYSQL_DATABASE=app \
            initialise_with_entrypoint log_in TERM "${daemon##*/}" "${options[@]}" --datadir="$staging" --port=3307
        return
    fi
    mariadb-install-db --no-defaults --datadir="$staging" --skip-test-db --skip-name-resolve \
        --auth-root-authentication-method=socket --auth-root-socket-user=root >/dev/null
    "$daemon" --no-defaults --datadir="$staging" --bootstrap <<SQL
FLUSH PRIVILEGES;
CREATE DATABASE app CHARACTER SET utf8mb4;
CREATE USER root@'%' IDENTIFIED BY '$FLEET_PASSWORD';
GRANT ALL ON *.* TO root@'%' WITH GRANT OPTION;
SQL
}

log_in() { query 'DO 1' 2>&1; }

# A wrong password, a missing account, and a locked one in MySQL and in MariaDB.
readonly REFUSAL='ERROR (1045|1130|3118|4151) '

# A server that refuses root still serves other accounts.
do_ready() {
    [ -z "${FLEET_ROLE:-}" ] || port=$RESERVED_PORT
    if reply=$(log_in); then
        if is_rotating; then end_rotation; fi
        rm -f "$volume/start.sql"
    elif is_rotating || [[ ! $reply =~ $REFUSAL ]]; then
        fail "$reply"
    fi
}

do_inspect() { if [[ $(log_in) =~ $REFUSAL ]]; then echo login; fi; }

do_console() { connect "$client" --database="${1:-app}"; }

# A transaction that the script leaves open would be rolled back without an error. Its last statement
# may lack the semicolon.
do_sql() { { cat && printf '\n;\nCOMMIT;\n'; } | do_console "$@"; }

do_export() { dump -- "${1:-app}"; }

do_dump() {
    local names databases
    names=$(query "SELECT schema_name FROM information_schema.schemata WHERE schema_name NOT IN $SYSTEM_DATABASES")
    mapfile -t databases <<<"$names"
    # Without the date, unchanged data gives the same dump, which is stored and backed up once.
    dump --skip-dump-date --databases -- "${databases[@]}"
}

readonly SYSTEM_DATABASES="('mysql', 'sys', 'information_schema', 'performance_schema')"

dump() {
    local dumper others options=(--routines --events --hex-blob)
    dumper=$(program mariadb-dump mysqldump)
    [[ $("$dumper" --version) == *MariaDB* ]] || options+=(--set-gtid-purged=OFF)
    # A transaction gives a consistent view of InnoDB tables only.
    others=$(query "SELECT count(*) FROM information_schema.tables
        WHERE engine <> 'InnoDB' AND table_schema NOT IN $SYSTEM_DATABASES")
    if [ "$others" = 0 ]; then options+=(--single-transaction); else options+=(--lock-all-tables); fi
    connect "$dumper" "${options[@]}" "$@"
}

do_import() {
    local replace=
    if [ "${1:-}" = --replace ]; then
        replace=yes
        shift
    fi
    local database=${1:-app}
    local quoted="\`${database//\`/\`\`}\`" survey names
    receive
    require_end '^-- \(MySQL\|MariaDB\) dump' '^-- Dump completed'
    require_end 'SET @OLD_CHARACTER_SET_CLIENT=' '=.*@OLD_CHARACTER_SET_CLIENT'
    survey=$(adapt -v survey=1)
    grep -qx statement <<<"$survey" || fail "the input has no statement; nothing was changed"
    if grep -qx incomplete <<<"$survey"; then fail "the dump is incomplete; nothing was changed"; fi
    names=$(sed -n 's/^database //p' <<<"$survey")
    local several="the input has the databases ${names//$'\n'/, }" advice='dump only one: mysqldump NAME'
    if is_dump && grep -qx mysql <<<"$names"; then fail "$several, and would replace the accounts; $advice"; fi
    if [[ $names == *$'\n'* ]] || { [ -z "$replace" ] && ! is_dump; }; then
        [ -z "$replace" ] || fail "$several, and only $database can be replaced; $advice"
        load --database="$database"
        [ "${names:-$database}" = "$database" ] || echo "$several, but the URL of the resource names $database" >&2
        return
    fi
    rehearse
    [ -z "$replace" ] || query "DROP DATABASE IF EXISTS $quoted; CREATE DATABASE $quoted"
    adapt | connect "$client" --binary-mode --comments --database="$database" ||
        fail "the statements before the error were kept; to import again, add --replace"
}

is_dump() { starts_with '^-- .*[Dd]ump\|^CREATE DATABASE /\*!'; }

# No transaction can undo DROP, so the input is first loaded into another database if $database has
# something to lose. It gets an account that can write only there, because it may name any table.
rehearse() {
    local tables password
    tables=$(connect "$client" --batch --database="$database" --execute='SHOW TABLES' 2>/dev/null) || tables=unknown
    [ -n "$tables" ] || return 0
    # shellcheck disable=SC2317,SC2329 # called on exit
    clean_up() { query 'DROP DATABASE IF EXISTS fleet_import; DROP USER IF EXISTS fleet_import'; }
    clean_up
    password=$(od -An -N16 -tx1 /dev/urandom | tr -d ' ')
    # SUPER is for triggers and sql_log_bin. MariaDB has a separate privilege for the latter.
    # MySQL needs SYSTEM_USER to replace the views and routines of root.
    connect "$client" --comments <<SQL
CREATE DATABASE fleet_import;
CREATE USER fleet_import IDENTIFIED BY '$password';
GRANT ALL ON fleet_import.* TO fleet_import;
GRANT SELECT, SUPER /*M!100502 , BINLOG ADMIN */ /*!80016 , SYSTEM_USER */ ON *.* TO fleet_import;
SQL
    {
        [ -n "$replace" ] || dump --no-data --skip-triggers --skip-events -- "$database" |
            connect "$client" --database=fleet_import
    } || fail "nothing was changed"
    adapt -v trial=1 | FLEET_PASSWORD=$password connect "$client" --user=fleet_import --database=fleet_import \
        --binary-mode --comments --init-command='SET sql_log_bin = 0' >/dev/null ||
        fail "nothing was changed. If a command was denied, remove the name of the database from it"
    clean_up
}

do_restore() {
    receive
    require_end '' '^-- Dump completed'
    query "SELECT concat('DROP DATABASE \`', replace(schema_name, '\`', '\`\`'), '\`;')
        FROM information_schema.schemata WHERE schema_name NOT IN $SYSTEM_DATABASES" |
        connect "$client" --init-command='SET foreign_key_checks = 0'
    load
}

# Convox's export includes the warnings of mysqldump, and MariaDB's first line is a command that other
# clients reject. Without the log, a standby would not get the data. Lines are emptied, not deleted, to
# keep the numbers in errors.
load() {
    LC_ALL=C sed -E '1,5s/^(mysqldump: |Warning: |WARNING: |\/\*M?!999999\\- ).*//
        s/^SET @@SESSION.SQL_LOG_BIN *=[^;]*;//' "$file" |
        connect "$client" --binary-mode "$@"
}
