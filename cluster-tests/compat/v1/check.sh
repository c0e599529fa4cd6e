#!/bin/sh
# check.sh BIN: checks that fleet and fleetd in the directory BIN read the data that version 0.1.0 stored.
#
# Starts a node on the stored data directory, restores the two backups on new nodes, and compares their responses with
# expected.json. The certificate of the stored node expires on 2027-03-22; after that date this also tests its renewal.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=cluster-tests/compat/common.sh
. "$here/../common.sh"
start() { start_node "$1" --frontend-uids 741000-741999; }
compare() { /usr/bin/python3 "$here/../answers_v1.py" "$1"; }

zstd -qdc "$here/data-dir-v1.tar.zst" | tar --numeric-owner -x
start data
compare reopened
stop_node

for backup in backup-v1 backup-v1-with-artefacts; do
    copy_cluster_key data "$backup"
    start "$backup"
    fleet cluster restore "$here/$backup" >restored
    grep '^state hash' restored
    [ "$backup" = backup-v1 ] || compare restored
    stop_node
done
