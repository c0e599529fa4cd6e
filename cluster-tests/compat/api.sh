#!/bin/sh
# api.sh BIN [record]: checks that fleet and fleetd in the directory BIN keep the API and the options of the last release.
#
# Compares the server's reflection and the help of every command with the files in interface/. `record` replaces them.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=cluster-tests/compat/common.sh
. "$here/common.sh"
api() { /usr/bin/python3 "$here/api.py" "$@"; }

start_node data --dev
retry 60 fleet cluster status
api reflect 127.0.0.1:7420 data/trust/authorities.pem data/trust/operator-token >fleet-v1.pb
api list-options "$(dirname "$(command -v fleet)")" >options.txt
[ "${2-}" != record ] || cp fleet-v1.pb options.txt "$here/interface/"
failed=0
api proto "$here/interface/fleet-v1.pb" fleet-v1.pb || failed=1
api options "$here/interface/options.txt" options.txt || failed=1
if [ "$failed" = 0 ]; then echo "API and command line: compatible"; else echo "API and command line: NOT compatible"; fi
exit "$failed"
