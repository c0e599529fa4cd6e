#!/bin/bash
# Behaves like the entrypoint of the official mysql image: it initialises an empty data directory.
set -euo pipefail
[ "$1" = mysqld ] || exec "$@"
data=/var/lib/mysql
for word; do [[ $word != --datadir=* ]] || data=${word#*=}; done
mkdir -p "$data"
if [ "$UID" = 0 ]; then
    chown -R mysql "$data"
    exec gosu mysql "$0" "$@"
fi
if [ ! -d "$data/mysql" ]; then
    cat >/tmp/first.sql <<SQL
ALTER USER root@localhost IDENTIFIED BY '$MYSQL_ROOT_PASSWORD';
CREATE USER root@'%' IDENTIFIED BY '$MYSQL_ROOT_PASSWORD';
GRANT ALL ON *.* TO root@'%' WITH GRANT OPTION;
CREATE DATABASE $MYSQL_DATABASE;
SQL
    "$@" --initialize-insecure --init-file=/tmp/first.sql
fi
exec "$@"
