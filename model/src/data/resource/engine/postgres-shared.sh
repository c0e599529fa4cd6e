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

allow_replication() {
    write_wal_limits
    append_once "$data/postgresql.conf" "include_if_exists = '../wal.conf'"
    append_once "$data/pg_hba.conf" 'host replication app all md5'
    append_once "$data/pg_hba.conf" 'local replication all trust'
}

# Slots may keep at most half of the room for WAL, or a dead standby or an unreachable bucket would fill the disk.
# The limit is a power of two, so that it seldom changes.
wal_limits() {
    local free used limit=16384
    free=$(df -Pk "$data" | awk 'NR == 2 { print $4 }')
    # du fails if the server renames a file meanwhile.
    used=$(du -sk "$data/pg_wal" 2>/dev/null | cut -f 1) || true
    while [ "$limit" -gt 64 ] && [ "$limit" -gt $(((free + used) / 2048)) ]; do limit=$((limit / 2)); done
    unless_set max_slot_wal_keep_size "${limit}MB"
    # For pg_rewind, and for the segments that were not archived before a fail-over.
    [ -z "${FLEET_ROLE:-}" ] || unless_set wal_keep_size "$((limit > 1024 ? 512 : limit / 2))MB"
}

write_wal_limits() {
    local new=$volume/wal.conf.$$
    { wal_limits >"$new" && give_to_server "$new" && mv "$new" "$volume/wal.conf"; } || { rm -f "$new" && false; }
}

# The room shrinks as the tables grow. After a failure, the added line causes another attempt.
refresh_wal_limits() {
    [ -e "$volume/wal.conf" ] && [ "$(wal_limits)" != "$(cat "$volume/wal.conf")" ] && write_wal_limits || return 0
    batch --dbname=postgres --command='SELECT pg_reload_conf()' || echo '# not loaded' >>"$volume/wal.conf"
}

unless_set() { grep -qsi "^$1[ =]" "$data/postgresql.conf" "$data/fleet.conf" || echo "$1 = $2"; }
