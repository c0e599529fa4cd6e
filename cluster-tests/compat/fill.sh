# shellcheck shell=sh
# Sourced by the fill.sh of formats 4 and later, which run in a temporary directory. `client/` is stored with the data.
set -eux
mkdir -p store client
gcc -static -nostdlib -ffreestanding -fno-stack-protector -Os -s -w -o store/server "$(dirname "$0")/../server.c"

on() { export FLEET_SOCKET="$PWD/$1/run/agent.sock"; }

# await COMMAND PATTERN
# shellcheck disable=SC2086 # the command has several words
await() { for _ in $(seq 300); do fleet $1 -o json | grep "$2" && return; sleep 1; done; false; }

# join NODE [FLAG...]: adds it to the cluster of the node three. Further commands go to it.
join() {
    name=$1
    shift
    token=$(fleet node token create | grep -o 'fj1\.[^ ]*' | head -n 1)
    on "$name"
    fleet node join 127.0.0.1:7620 --token "$token" "$@"
}

add_bucket() {
    fleet cluster backup bucket s3://backups/fleet --endpoint http://127.0.0.1:7431 -o json |
        grep -o 'AGE-SECRET-KEY-[0-9A-Z]*' > client/recovery-key
}

# For the JSON API.
add_token() {
    fleet robot add ci --role admin --scope '*'
    fleet token create valid --user ci --expires 365d | grep -o 'fleet_[0-9a-f]\{64\}' > client/token
}
