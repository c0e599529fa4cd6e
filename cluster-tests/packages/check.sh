#!/usr/bin/env bash
# usage: check.sh BINARIES [NEXT_BINARIES]
#
# Packs the programs, checks the packages with lintian, and uses them in a new Debian root directory with its
# own network and processes. Without NEXT_BINARIES, the upgrade is to a copy with another version number.
# Needs root. Run it in the root of the repository.
set -euo pipefail

work=$(mktemp -d /var/tmp/fleet-packages.XXXXXX)
trap 'rm -rf --one-file-system -- "$work"' EXIT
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

inside install
inside use --net
