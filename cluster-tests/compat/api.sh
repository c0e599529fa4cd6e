#!/bin/sh
# api.sh BIN: checks that fleet and fleetd in the directory BIN keep the API and the command line of every release.
#
# Compares the server's reflection with v*/fleet-v1.pb, and the help of every command with v*/help.txt.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=cluster-tests/compat/common.sh
. "$here/common.sh"
api() { /usr/bin/python3 "$here/api.py" "$@"; }

start_node data --dev
retry 60 fleet cluster status
api reflect 127.0.0.1:7420 data/trust/authorities.pem data/trust/operator-token >now.pb
api dump-help "$(dirname "$(command -v fleet)")" >help.txt
failed=0
for release in "$here"/v*/; do
    api proto "${release}fleet-v1.pb" now.pb || failed=1
    api help "${release}help.txt" help.txt || failed=1
done
if [ "$failed" = 0 ]; then echo "API and command line: compatible"; else echo "API and command line: NOT compatible"; fi
exit "$failed"
