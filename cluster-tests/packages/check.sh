#!/usr/bin/env bash
# usage: check.sh BINARIES [NEXT_BINARIES]
#
# Packs the programs, checks the packages with lintian, and uses them in a new Debian root directory with its
# own network and processes, without and with systemd. Without NEXT_BINARIES, the upgrade is to a copy with
# another version number. Needs root. Run it in the root of the repository.
set -euo pipefail

work=$(mktemp -d /var/tmp/fleet-packages.XXXXXX)
cgroups=()
trap 'remove_cgroups; rm -rf --one-file-system -- "$work"' EXIT
remove_cgroups() { [ ${#cgroups[@]} -eq 0 ] || find "${cgroups[@]}" -depth -type d -delete; }
root=$work/root
next=${2:-$work/next}
export DPKG_DEB_COMPRESSOR_TYPE=gzip DPKG_DEB_COMPRESSOR_LEVEL=1 # saves minutes

if [ $# -lt 2 ]; then
    mkdir "$next"
    cp "$1/fleet" "$next/"
    version=$("$1/fleetd" --version | cut -d ' ' -f 2)
    LC_ALL=C sed "s/${version//./\\.} (/${version%?}9 (/g" "$1/fleetd" >"$next/fleetd"
    chmod +x "$next/fleetd"
fi
scripts/package "$1" "$work/packages/first"
scripts/package "$next" "$work/packages/next"
lintian --allow-root --fail-on error,warning "$work"/packages/first/*.deb

# The new root uses the package sources of this machine.
# shellcheck disable=SC1091 # a file of the machine
suite=$(. /etc/os-release && echo "$VERSION_CODENAME")
# shellcheck disable=SC2016 # apt replaces these fields
mirror=$(apt-get indextargets --format '$(REPO_URI)' "Release: $suite" 'Component: main' 'Identifier: Packages' | sed -n 1p)
debootstrap --variant=minbase --include=ca-certificates "$suite" "$root" "$mirror" >"$work/log" || {
    tail "$work/log"
    exit 1
}
cp /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/"
cp -r "$work/packages" "$(command -v busybox)" cluster-tests/packages/inside.sh "$root/srv/"

# inside STEP [OPTION...]: runs a step of inside.sh. All its processes and mounts end with it.
inside() {
    # shellcheck disable=SC2016 # the inner shell expands them
    unshare --mount --pid --fork --kill-child "${@:2}" sh -ec '
        mount --bind "$1" "$1"
        mount -t proc proc "$1/proc"
        mount --rbind /dev "$1/dev"
        mount --rbind /sys "$1/sys"
        cd "$1" && mkdir -p mnt && pivot_root . mnt && umount --lazy /mnt
        exec env -i HOME=/root PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive bash /srv/inside.sh "$2"
    ' - "$root" "$1"
}

# boot STEP [OPTION...]: starts systemd in the root, runs a step of inside.sh as a service, and shuts down.
boot() {
    local status=0
    (
        for cgroup in "${cgroups[@]}"; do echo "$BASHPID" >"$cgroup/cgroup.procs"; done
        exec timeout 300 systemd-nspawn --quiet --directory "$root" --register=no --keep-unit --private-network \
            --link-journal=no --console=passive "${@:2}" --boot -- "systemd.wants=check@$1.service"
    ) >"$work/log" 2>&1 || status=$?
    cat "$root/srv/$1.log" || tail "$work/log"
    [ "$status" -eq 0 ] && [ -e "$root/srv/$1.passed" ]
}

cat >"$root/etc/systemd/system/check@.service" <<'UNIT'
[Unit]
After=fleetd.service
SuccessAction=poweroff
FailureAction=poweroff
[Service]
Type=exec
User=root
ExecStart=bash -c 'bash /srv/inside.sh %i >/srv/%i.log 2>&1 && touch /srv/%i.passed'
UNIT
# systemd-nspawn creates its cgroups below those that it is started in. They must have the same name.
for hierarchy in /sys/fs/cgroup{,/systemd,/unified}; do
    [ -e "$hierarchy/cgroup.procs" ] || continue
    cgroups+=("$hierarchy/${work##*/}")
    mkdir "${cgroups[-1]}"
done

inside install
inside try_without_systemd --net
# Only replacing the supervisor needs this system call.
boot run_package --system-call-filter=pidfd_getfd
boot after_reboot
boot run_archive --system-call-filter=pidfd_getfd
