#!/bin/sh
# api.sh BIN: checks that fleet and fleetd in the directory BIN keep the API and the command line of version 0.1.0.
#
# Compares the server's reflection with v1/fleet-v1.pb, and the help of every command with v1/help.txt.
# Needs root: the server runs in a network namespace.
set -eu
[ $# -ge 1 ] || { echo "usage: $0 BIN" >&2; exit 2; }
here=$(cd "$(dirname "$0")" && pwd)
bin=$(cd "$1" && pwd)
[ "${2-}" = inside ] || exec unshare --net sh "$here/api.sh" "$bin" inside
ip link set lo up

for name in $(env | sed -n 's/^\(FLEETD*_[A-Z_]*\)=.*/\1/p'); do unset "$name"; done
tmp=$(mktemp -d)
export XDG_CONFIG_HOME="$tmp"
failed=0
api() { /usr/bin/python3 "$here/api.py" "$@"; }

setsid "$bin/fleetd" --dev --data-dir "$tmp/data" --name one >"$tmp/log" 2>&1 &
trap '"$bin/fleetd" stop --data-dir "$tmp/data" 2>>"$tmp/log"; rm -rf "$tmp"' EXIT
trap 'exit 1' INT TERM
for _ in $(seq 600); do
    if FLEET_SOCKET="$tmp/data/run/agent.sock" "$bin/fleet" cluster status >/dev/null 2>&1; then break; fi
    sleep 0.1
done
api reflect 127.0.0.1:7400 "$tmp/data/trust/authorities.pem" "$tmp/data/trust/operator-token" >"$tmp/now.pb"
api dump-help "$bin" >"$tmp/help.txt"
api proto "$here/v1/fleet-v1.pb" "$tmp/now.pb" || failed=1
api help "$here/v1/help.txt" "$tmp/help.txt" || failed=1
if [ "$failed" = 0 ]; then echo "API and command line: compatible"; else echo "API and command line: NOT compatible"; fi
exit "$failed"
