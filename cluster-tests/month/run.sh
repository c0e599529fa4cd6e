#!/usr/bin/env bash
# usage: run.sh RESULTS FIRST BINARIES SEED [EVENT...]
#
# Packs the programs in the directories FIRST and BINARIES, and runs month.py, which creates its cluster with the former.
# Needs root. Run it in the root of the repository, or use `./dev test --long month`.
set -euo pipefail

mkdir -p "$1"
results=$(realpath "$1")
# /tmp can be a tmpfs, which is too small for the disks of the machines.
work=$(mktemp -d -p /var/tmp fleet-month-XXXXXX)
trap 'rm -rf --one-file-system -- "$work"' EXIT
export DPKG_DEB_COMPRESSOR_TYPE=none GZIP=-1 # compression would take minutes
scripts/package "$3" "$work/new"
if [ "$2" = "$3" ]; then cp -rl "$work/new" "$work/dist"; else scripts/package "$2" "$work/dist"; fi
unset GZIP
SEED=$4 RCLONE="${FLEET_CACHE_DIR:?}/tools/rclone/bin/rclone" cluster-tests/month/servers.sh "$work" \
    python3 -B cluster-tests/month/month.py "$results" "${@:5}"
