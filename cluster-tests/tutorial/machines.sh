#!/usr/bin/env bash
# usage: RCLONE=PROGRAM [SYSTEM=debian-13] machines.sh WORK IMAGE=DIRECTORY...
#
# Runs the machines of docs/tutorial.md until standard input is closed. Each is a container with systemd and an overlay
# of debian-root.sh. Their network has no route to the outside. In it, pebble has the address of Let's Encrypt, a
# registry with the images has that of Docker Hub, rclone serves the bucket, and nginx accepts messages for Slack. Prints
# "ready" when all have booted; WORK/NAME.pid then has the pid of each machine's systemd. Needs root. Run it in the root
# of the repository.
#
# nginx also publishes the packages as a release. With SYSTEM=debian-13, the machines have that release instead of this
# machine's, and uutils and sudo-rs instead of GNU's coreutils and sudo, like Ubuntu 26.04.
#
# cluster-tests/month sources this file.
set -euo pipefail
umask 022

readonly MACHINES=(one two three four spare laptop) # the last byte of each address counts from 1
readonly BEHIND_NAT=three WITH_SUDO=two
readonly PUBLIC=203.0.113 PRIVATE=10.0.3
readonly GATEWAY=$PUBLIC.254
readonly ACME=acme-v02.api.letsencrypt.org HUB=registry-1.docker.io S3=s3.example.org SLACK=hooks.slack.com
readonly RELEASES=releases.example.org

# isolate FUNCTION WORK ARGUMENT...
isolate() {
    WORK=$2
    ROOT=$(system_root)
    CGROUP=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET)/${WORK##*/}
    export WORK ROOT CGROUP
    mkdir "$CGROUP"
    trap 'find "$CGROUP" -depth -type d -delete' EXIT
    # All processes, mounts and devices end with the first process of these namespaces. /proc remains that of the
    # caller, so that the machines can find the pids that the caller sees.
    unshare --net --mount --pid --fork --kill-child "$0" --call "$1" "${@:3}"
}

system_root() {
    if [ "${SYSTEM:-}" = debian-13 ]; then
        SUITE=trixie cluster-tests/tutorial/debian-root.sh rust-coreutils sudo-rs
    else
        cluster-tests/tutorial/debian-root.sh
    fi
}

run_all() {
    local number
    start_network "$@"
    for number in "${!MACHINES[@]}"; do
        if [ "${MACHINES[number]}" = "$BEHIND_NAT" ]; then
            connect_behind_nat "${MACHINES[number]}" $((number + 1))
        else
            connect "${MACHINES[number]}" $((number + 1))
        fi
        install_system "${MACHINES[number]}"
        nsenter --net="/run/netns/${MACHINES[number]}" unshare --mount --uts --ipc --pid --fork \
            "$0" --call boot "${MACHINES[number]}" >&2 &
    done
    for number in "${!MACHINES[@]}"; do
        retry ssh-keyscan -t ed25519 "$PUBLIC.$((number + 1))"
    done
    echo ready
    cat >/dev/null
}

# start_network IMAGE=DIRECTORY...
start_network() {
    mount -t tmpfs tmpfs /run
    # Syncing and deleting the many files of the machines would take minutes on a busy disk.
    truncate --size 30G "$WORK/disk.img"
    mkfs.ext4 -q -O ^has_journal "$WORK/disk.img"
    mount --mkdir -o loop,nobarrier,noinit_itable "$WORK/disk.img" "$WORK/disk"
    ip link set lo up
    ip link add switch address 02:00:00:00:00:fe type bridge # otherwise it changes when a machine comes or goes
    ip address add "$GATEWAY/24" dev switch
    ip link set switch up
    ssh-keygen -q -t ed25519 -N '' -f "$WORK/ssh-key"
    write_hosts
    mount --bind "$WORK/hosts" /etc/hosts # for pebble
    start_services "$@" >&2
}

# retry COMMAND...: repeats a command for up to a minute, until it succeeds.
retry() {
    local end=$((SECONDS + 60))
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$end" ] || { "$@" >&2; return; }
        sleep 0.1
    done
}

# The DNS records that the tutorial asks for.
write_hosts() {
    cat >"$WORK/hosts" <<HOSTS
127.0.0.1 localhost
$PUBLIC.1 one notes.example.org dashboard.apps.example.org web.prod.notes.apps.example.org
$PUBLIC.2 two
$PUBLIC.3 three
$PUBLIC.4 four
$PUBLIC.5 spare
$PUBLIC.6 laptop
$GATEWAY $ACME $HUB $S3 $SLACK $RELEASES
HOSTS
}

# start_services IMAGE=DIRECTORY...
start_services() (
    local image
    cd "$WORK"
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj '/CN=test CA' -keyout ca.key -out ca.pem
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj '/CN=test server' \
        -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE \
        -addext "subjectAltName=DNS:$ACME,DNS:$HUB,DNS:$S3,DNS:$SLACK,DNS:$RELEASES" -keyout server.key -out server.pem
    echo '{"pebble": {"listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
        "certificate": "server.pem", "privateKey": "server.key", "httpPort": 80, "tlsPort": 443}}' >pebble.json
    PEBBLE_VA_NOSLEEP=1 pebble -config pebble.json >pebble.log 2>&1 &
    echo '{version: 0.1, http: {addr: "127.0.0.1:5000"},
        storage: {filesystem: {rootdirectory: registry}}}' >registry.yml
    docker-registry serve registry.yml >registry.log 2>&1 &
    mkdir -p disk/s3/example-backups
    "$RCLONE" serve s3 disk/s3 --config= --addr=127.0.0.1:9000 --auth-key=YOUR-KEY-ID,YOUR-SECRET-KEY >s3.log 2>&1 &
    (cd dist && sha256sum -- fleet* >../SHA256SUMS)
    # pebble has its directory at another path than Let's Encrypt.
    cat >nginx.conf <<NGINX
daemon off; master_process off; pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
    server {
        listen 443 ssl; ssl_certificate server.pem; ssl_certificate_key server.key;
        proxy_set_header Host \$host; proxy_buffering off;
        location = /directory { proxy_pass https://127.0.0.1:14000/dir; }
        location /v2/ { proxy_pass http://127.0.0.1:5000; }
        location /example-backups { proxy_pass http://127.0.0.1:9000; client_max_body_size 0; }
        location ~ ^/download/v[^/]+/SHA256SUMS\$ { alias SHA256SUMS; }
        location ~ ^/download/v[^/]+/(fleet.*)\$ { return 302 /files/\$1; }
        location /files/ { alias dist/; }
        location /services/ { return 200 ok; }
        location / { proxy_pass https://127.0.0.1:14000; }
    }
}
NGINX
    nginx -p "$WORK" -e stderr -c nginx.conf &
    retry curl -fsSk --noproxy '*' -o issuer.pem https://127.0.0.1:15000/roots/0
    retry curl -fsS --noproxy '*' --cacert ca.pem "https://$HUB/v2/"
    retry curl -sS --noproxy '*' http://127.0.0.1:9000/
    for image; do
        skopeo copy --quiet --dest-tls-verify=false "dir:${image#*=}" "docker://127.0.0.1:5000/library/${image%%=*}"
    done
)

# connect NAME NUMBER
connect() {
    ip netns add "$1"
    ip link add "to-$1" type veth peer name eth0 netns "$1"
    ip link set "to-$1" master switch up
    ip -n "$1" link set eth0 up
    ip -n "$1" address add "$PUBLIC.$2/24" dev eth0
    ip -n "$1" route add default via "$GATEWAY"
}

# connect_behind_nat NAME NUMBER: as in a cloud, a router has the machine's public address and forwards all ports.
connect_behind_nat() {
    connect router "$2"
    ip netns add "$1"
    ip -n router link add inside type veth peer name eth0 netns "$1"
    ip -n router link set inside up
    ip -n router address add "$PRIVATE.1/24" dev inside
    ip -n "$1" link set eth0 up
    ip -n "$1" address add "$PRIVATE.2/24" dev eth0
    ip -n "$1" route add default via "$PRIVATE.1"
    nsenter --net=/run/netns/router sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
    nsenter --net=/run/netns/router nft -f - <<RULES
table ip nat {
    chain arriving { type nat hook prerouting priority dstnat; ip daddr $PUBLIC.$2 dnat to $PRIVATE.2; }
    chain leaving { type nat hook postrouting priority srcnat; ip saddr $PRIVATE.2 snat to $PUBLIC.$2; }
}
RULES
}

# install_system NAME
install_system() {
    local root=$WORK/disk/$1/root home=root
    mount_system "$1"
    cp "$WORK/hosts" "$root/etc/"
    cat "$WORK"/{ca,issuer}.pem >"$root/etc/ssl/certs/ca-certificates.crt"
    echo "$1" >"$root/etc/hostname"
    [ "${SYSTEM:-}" != debian-13 ] || use_rust_programs "$root"
    if [ "$1" = "$WITH_SUDO" ]; then
        chroot "$root" useradd --create-home admin
        echo 'admin ALL=(ALL) NOPASSWD: ALL' >"$root/etc/sudoers.d/admin"
        home=home/admin
    fi
    install -D -m 644 "$WORK/ssh-key.pub" "$root/$home/.ssh/authorized_keys"
    [ "$1" = laptop ] || return 0
    cp "$WORK/ssh-key" "$root/root/.ssh/id_ed25519"
    echo "* $(cat "$root/etc/ssh/ssh_host_ed25519_key.pub")" >"$root/root/.ssh/known_hosts"
    mkdir "$root/root/dist"
    cp "$WORK"/dist/* "$root/root/dist/"
}

# mount_system NAME
mount_system() {
    local disk=$WORK/disk/$1 root=$WORK/disk/$1/root
    mkdir -p "$disk"/{root,upper,work,data}
    mount -t overlay overlay -o "lowerdir=$ROOT,upperdir=$disk/upper,workdir=$disk/work" "$root"
    # Containers need idmapped mounts and overlays of their own, which an overlay does not support.
    mount --bind --mkdir "$disk/data" "$root/var/lib/fleet"
}

# use_rust_programs ROOT
use_rust_programs() {
    local program
    for program in "$1"/usr/lib/cargo/bin/{sudo,coreutils/*}; do
        ln -sf "${program#"$1"}" "$1/usr/bin/"
    done
}

# boot NAME: runs as the first process of the machine. systemd-nspawn would not allow containers in it.
boot() {
    local pid device
    read -r pid _ </proc/self/stat
    echo "$pid" >"$WORK/$1.pid"
    mkdir -p "$CGROUP/$1"
    echo 0 >"$CGROUP/$1/cgroup.procs"
    cd "$WORK/disk/$1/root"
    mount -t tmpfs -o mode=755 tmpfs dev
    for device in null zero full random urandom tty; do cp -a "/dev/$device" dev/; done
    mount -t devpts --mkdir -o newinstance,ptmxmode=666 devpts dev/pts
    ln -s pts/ptmx dev/ptmx
    # The machine must not change the settings of the shared kernel, except those of its network.
    mount -t sysfs -o ro sysfs sys
    mount -t proc proc proc
    mount --bind proc/sys/net proc/sys/net
    mount --rbind proc/sys proc/sys
    mount -o remount,bind,ro proc/sys
    # A container can mount /proc only if the machine has one that is completely visible.
    mount -t proc --mkdir proc srv/proc
    pivot_root . mnt
    umount --lazy /mnt
    # Without `env`, because that of uutils forks, and systemd must have the first pid.
    exec -c unshare --cgroup setpriv --bounding-set=-sys_module,-sys_rawio,-sys_time \
        sh -c 'mount -t cgroup2 cgroup2 /sys/fs/cgroup && export container=tutorial && exec /sbin/init'
}

[ "${BASH_SOURCE[0]}" = "$0" ] || return 0
if [ "$1" = --call ]; then "${@:2}"; else isolate run_all "$@"; fi
