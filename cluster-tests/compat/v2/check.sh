#!/bin/sh
# check.sh BIN: checks that fleet and fleetd in the directory BIN read the data that version 0.2.0 stored.
#
# Starts a node on the stored data directory, restores the backup with its data on a new node, and compares their
# responses with expected.json. Needs the tools for containers, postgresql-15 and libnss-wrapper.
# The certificate of the stored node expires in March 2027; from then on this also tests its renewal.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=cluster-tests/compat/common.sh
. "$here/../common.sh"
# shellcheck source=cluster-tests/compat/v2/node.sh
. "$here/node.sh"
compare() { /usr/bin/python3 "$here/../answers_v2.py" "$1"; }

zstd -qdc "$here/data-dir.tar.zst" | tar --numeric-owner --xattrs -x
start data
compare reopened
stop_node

copy_cluster_key data new
start new
fleet cluster restore "$here/backup" >/dev/null
for environment in prod qa; do
    # The command is refused until the stored node counts as lost.
    retry 90 fleet snapshot restore --lost --yes -e "$environment"
done
compare restored
stop_node
