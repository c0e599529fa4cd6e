#!/bin/bash
# Behaves like the entrypoint of the official mariadb image: it initialises an empty data directory
# with a temporary server that has only a unix socket, and takes any directory with mysql/ as complete.
set -euo pipefail
[ "$1" = mariadbd ] || [ "$1" = mysqld ] || exec "$@"
data=$("$@" --verbose --help 2>/dev/null | awk '$1 == "datadir" { print $2 }')
mkdir -p "$data"
if [ "$UID" = 0 ]; then
    chown -R mysql "$data"
    exec gosu mysql "$0" "$@"
fi
if [ ! -d "$data/mysql" ]; then
    mariadb-install-db "${@:2}" --rpm --cross-bootstrap --skip-test-db --auth-root-authentication-method=normal
    "$@" --skip-networking &
    mariadb-admin --user=root --wait=120 --silent ping
    mariadb --user=root <<SQL
DROP USER IF EXISTS root@'127.0.0.1', root@'::1';
SET PASSWORD FOR root@localhost = PASSWORD('$MYSQL_ROOT_PASSWORD');
GRANT ALL ON *.* TO root@'%' IDENTIFIED BY '$MYSQL_ROOT_PASSWORD' WITH GRANT OPTION;
CREATE DATABASE $MYSQL_DATABASE;
SQL
    kill $!
    wait $!
fi
exec "$@"
