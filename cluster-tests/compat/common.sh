# shellcheck shell=sh
# Sourced by scripts whose first argument is a directory with fleet and fleetd. Needs root: stored nodes have a fixed
# address, so the script is run again in a network namespace. It works in $tmp, with that directory first in PATH.
[ $# -ge 1 ] || { echo "usage: $0 BIN" >&2; exit 2; }
[ -n "${COMPAT_ISOLATED-}" ] || COMPAT_ISOLATED=1 exec unshare --net sh "$0" "$@"
ip link set lo up

for name in $(env | sed -n 's/^\(FLEETD*_[A-Z_]*\)=.*/\1/p'); do unset "$name"; done
PATH=$(cd "$1" && pwd):$PATH
tmp=$(mktemp -d)
chmod 755 "$tmp" # frontends have users of their own
cd "$tmp" || exit
export XDG_CONFIG_HOME="$tmp" PYTHONDONTWRITEBYTECODE=1
data=
trap 'trap "" INT TERM; stop_node || true; rm -rf "$tmp"' EXIT
trap 'exit 1' INT TERM

# retry SECONDS COMMAND...: repeats a command until it succeeds. Prints its last output if it never does.
retry() {
    deadline=$(($(date +%s) + $1))
    shift
    until "$@" >"$tmp/attempt" 2>&1; do
        [ "$(date +%s)" -lt "$deadline" ] || { echo "$*: $(cat "$tmp/attempt")"; return 1; }
        sleep 0.2
    done
}

# start_node NAME FLAG...: starts fleetd on $tmp/NAME, and points `fleet` to it.
start_node() {
    data="$tmp/$1"
    shift
    export FLEET_SOCKET="$data/run/agent.sock"
    set -- --data-dir "$data" --name one --api-listen 127.0.0.1:7420 --http-listen 127.0.0.1:7421 \
        --https-listen 127.0.0.1:7422 --frontend-ports 25500-25999 "$@"
    [ ! -e "$data/identity.toml" ] || fleetd moved "$@" 2>>"$tmp/log"
    setsid fleetd "$@" >>"$tmp/log" 2>&1 &
    retry 60 fleet node status || { tail -n 5 "$tmp/log"; return 1; }
}

stop_node() {
    [ -z "$data" ] || fleetd stop --data-dir "$data" 2>>"$tmp/log" || return
    data=
}

# copy_cluster_key FROM TO: prepares the node TO for restoring a backup of the node FROM.
copy_cluster_key() {
    mkdir "$2"
    mkdir -m 700 "$2/trust"
    cp -p "$1/trust/cluster-key" "$2/trust"
}
