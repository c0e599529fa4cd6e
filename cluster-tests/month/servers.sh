#!/usr/bin/env bash
# usage: RCLONE=PROGRAM servers.sh WORK COMMAND...
#
# Runs a command in the network of cluster-tests/tutorial/machines.sh, to which it adds a name server. The command
# switches machines on and off with `servers.sh --call power_on NAME` and `power_off`. Each has one core, 2 GiB of memory
# and its own disk. WORK/dist has the packages for the laptop. Needs root. Run it in the root of the repository.

# shellcheck source=cluster-tests/tutorial/machines.sh
. cluster-tests/tutorial/machines.sh

readonly MEMORY=$((2 << 30)) DISK=8G
readonly IMAGES=(mariadb:11.4 postgres:17 phpapps pythonapps)

main() {
    local controller
    export NAME=${1##*/}
    cluster-tests/base-images "${IMAGES[@]%:*}" >/dev/null # the isolated network cannot reach Debian's packages
    trap 'for controller in cpu memory; do remove_cgroup "$(cgroup_of $controller)"; done' EXIT
    (isolate run "$@")
}

run() {
    local image images=()
    for image in "${IMAGES[@]}"; do images+=("$image=$(cluster-tests/base-images "${image%:*}")"); done
    mount -t proc proc /proc # the command must see the pids that it can signal
    echo "nameserver $GATEWAY" >"$WORK/resolv.conf"
    mount --bind "$WORK/resolv.conf" /etc/resolv.conf
    trap 'cat "$WORK/services.log"' EXIT # `||` would turn off `set -e` in the function
    start_network "${images[@]}" 2>"$WORK/services.log"
    trap - EXIT
    start_name_server
    "$@"
}

start_name_server() {
    local secret name number
    secret=$(openssl rand -base64 32)
    echo "hmac-sha256:fleet:$secret" >"$WORK/dns-key"
    {
        printf '%s\n' "\$TTL 60" '@ SOA ns hostmaster 1 60 60 60 60' '@ NS ns' "ns A $GATEWAY"
        for name in '*.apps' blog calendar cms staging; do
            for number in 1 2 3; do echo "$name A $PUBLIC.$number"; done
        done
    } >"$WORK/zone"
    cat >"$WORK/knot.conf" <<KNOT
server:
  rundir: $WORK
  listen: $GATEWAY@53
database:
  storage: $WORK
key:
  - id: fleet
    algorithm: hmac-sha256
    secret: $secret
acl:
  - id: update
    key: fleet
    action: update
zone:
  - domain: example.org
    file: $WORK/zone
    acl: update
KNOT
    knotd -c "$WORK/knot.conf" >"$WORK/knot.log" 2>&1 &
    retry getent hosts blog.example.org
}

# power_on NAME: a machine without a disk gets a new system.
power_on() {
    local number=1
    while [ "${MACHINES[number - 1]}" != "$1" ]; do number=$((number + 1)); done
    [ -e "$WORK/$1.img" ] || unshare --mount "$0" --call install_server "$1"
    ip netns add "$1"
    python3 cluster-tests/month/cable.py "to-$1" "in-$1"
    ip link set "to-$1" master switch up
    ip link set "in-$1" netns "$1" name eth0 address "02:00:00:00:00:0$number" up
    ip -n "$1" address add "$PUBLIC.$number/24" dev eth0
    ip -n "$1" route add default via "$GATEWAY"
    nsenter --net="/run/netns/$1" unshare --mount --uts --ipc --pid --fork "$0" --call start_server "$1" &
    retry ssh-keyscan -t ed25519 "$PUBLIC.$number"
} >>"$WORK/machines.log" 2>&1

# power_off NAME: what the machine has not synced is lost.
power_off() {
    local controller
    ip -n "$1" link delete eth0
    # EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH. A machine that has shut down has no such directory.
    python3 -c 'import fcntl, os, struct, sys; fcntl.ioctl(os.open(sys.argv[1], 0), 0x8004587D, struct.pack("I", 2))' \
        "/proc/$(cat "$WORK/$1.pid")/root/var/lib/fleet" || grep -q 'populated 0' "$CGROUP/$1/cgroup.events"
    echo 1 >"$CGROUP/$1/cgroup.kill"
    for controller in cpu memory none; do retry remove_cgroup "$(cgroup_of $controller)/$1"; done
    retry is_unmounted "$1"
    ip netns delete "$1"
} >>"$WORK/machines.log" 2>&1

# set_cpu NAME PERCENT
set_cpu() { limit "$1" cpu cpu.cfs_quota_us cpu.max $(($2 * 1000)); }

install_server() {
    local etc=$WORK/disk/$1/root/etc controller options
    truncate --size "$DISK" "$WORK/$1.img"
    mkfs.ext4 -q "$WORK/$1.img"
    mount_disk "$1"
    install_system "$1"
    cp "$WORK/resolv.conf" "$etc/"
    # With hybrid cgroups, fleet needs the machine's part of these hierarchies too.
    for controller in cpu memory; do
        options=$(findmnt --noheadings --first-only --types cgroup --options $controller --output FS-OPTIONS) || continue
        echo "cgroup /srv/$controller cgroup $options"
    done >"$etc/fstab"
}

start_server() {
    limit "$1" memory memory.limit_in_bytes memory.max "$MEMORY"
    set_cpu "$1" 100
    echo 0 >"$(cgroup_of cpu)/$1/cgroup.procs"
    echo 0 >"$(cgroup_of memory)/$1/cgroup.procs"
    mount_disk "$1"
    mount_system "$1"
    boot "$1"
}

# The file is the disk, so a write is durable when it is in this machine's page cache. `discard` keeps it small.
mount_disk() { mount --mkdir -o loop,nobarrier,discard,noinit_itable "$WORK/$1.img" "$WORK/disk/$1"; }

is_unmounted() { [ -z "$(losetup --associated "$WORK/$1.img")" ]; }

# limit NAME CONTROLLER FILE-OF-V1 FILE-OF-V2 VALUE
limit() {
    local parent file=$3
    parent=$(cgroup_of "$2")
    mkdir -p "$parent/$1"
    if [ -e "$parent/cgroup.subtree_control" ]; then
        echo "+$2" >"$parent/cgroup.subtree_control"
        file=$4
    fi
    echo "$5" >"$parent/$1/$file"
}

# cgroup_of CONTROLLER: prints the parent of the machines' cgroups.
cgroup_of() {
    local first=(findmnt --noheadings --first-only --output TARGET)
    echo "$("${first[@]}" --types cgroup --options "$1" || "${first[@]}" --types cgroup2)/$NAME"
}

remove_cgroup() { [ ! -d "$1" ] || find "$1" -depth -type d -delete; }

if [ "$1" = --call ]; then "${@:2}"; else main "$@"; fi
