# shellcheck shell=bash disable=SC2154 # follows postgres.sh
# What a standby and the archive both need.

is_root_in_image() { in_image && [ "$(id -u)" = 0 ]; }

give_to_server() { if is_root_in_image; then chown -R postgres "$@"; fi; }

# as_server COMMAND...: becomes a program of PostgreSQL that refuses root, or needs a name for its uid.
as_server() {
    if is_root_in_image; then exec "$(program gosu su-exec)" postgres "$@"; fi
    if ! in_image; then name_user; fi
    exec "$@"
}

append_once() { grep -qxF "$2" "$1" || printf '\n%s\n' "$2" >>"$1"; }

# Accepts replication connections, and limits the WAL that slots keep to half of the room for it.
# Without a limit, a dead standby or an unreachable bucket would fill the disk.
allow_replication() {
    local free used limit
    free=$(df -Pk "$data" | awk 'NR == 2 { print $4 }')
    # du fails if the server renames a file meanwhile.
    used=$(du -sk "$data/pg_wal" 2>/dev/null | cut -f 1) || true
    limit=$(((free + used) / 2048))
    limit=$((limit > 16384 ? 16384 : limit < 64 ? 64 : limit))
    {
        unless_set max_slot_wal_keep_size "${limit}MB"
        # For pg_rewind, and for the segments that were not archived before a fail-over.
        [ -z "${FLEET_ROLE:-}" ] || unless_set wal_keep_size "$((limit > 2048 ? 512 : limit / 4))MB"
    } >"$volume/wal.conf.new"
    give_to_server "$volume/wal.conf.new"
    mv "$volume/wal.conf.new" "$volume/wal.conf"
    append_once "$data/postgresql.conf" "include_if_exists = '../wal.conf'"
    append_once "$data/pg_hba.conf" 'host replication app all md5'
}

unless_set() { grep -qsi "^$1[ =]" "$data/postgresql.conf" "$data/fleet.conf" || echo "$1 = $2"; }
