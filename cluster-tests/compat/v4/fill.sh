# shellcheck shell=sh disable=SC2016
# What `stored.py make` puts into three new nodes.
# shellcheck source=cluster-tests/compat/fill.sh
. "$(dirname "$0")/../fill.sh"
printf 'FROM scratch\nCOPY server version /\nUSER 1000\nCMD ["/server"]\n' > store/Dockerfile
printf one > store/version
cp "$(dirname "$0")/fleet.yml" store/prod.yml
sql() { echo "$1" | fleet resources console main; }

# The app starts on the node three, which so has the primary and the source of the mirror
on three
fleet node init
fleet apps create store
fleet env guard prod 0
fleet env autoscaling cooldown prod 10
fleet snapshot schedule OFF
fleet env set 'MY_PLAIN=grüße $x'
fleet env set --secret MY_HIDDEN=write-only-value
fleet deploy store --manifest prod.yml
sql "CREATE TABLE jobs (id int); CREATE TABLE people (id int, name text); INSERT INTO people VALUES (1, 'in the snapshot')"
fleet exec files -- /server /data/upload 'an uploaded file'
fleet resources rotate main --wait
echo 'DELETE FROM jobs' | fleet config sql add clean

# The cache
fleet env cache prod ON
fleet env cache flush prod --url /old --prefix /blog/ --tag product-7

# Exports
fleet apps export store --file app.export
fleet builds export "$(fleet builds -o json | grep -o 'B[A-Z]\{10\}' | head -n 1)" --file build.export

# A standby and a mirror
join two
join one
fleet cluster protect --no-confirm
fleet cluster dns --dns rfc2136 --dns-server 127.0.0.1 --dns-resolver 127.0.0.1 --dns-secret-file dns/key

# The bucket and a drill: the snapshot has row 1, and only the WAL has row 2
add_bucket
await 'resources info main' '"from"'
fleet cluster backup now --no-snapshot
fleet cluster backup drill
fleet cluster backup drill --every 30d

# This puts the state so far into a Raft snapshot; the rest is in the log
fleet cluster key rotate

# An imported build, the heartbeat, and a problem that is open and muted
fleet apps create idle
fleet builds import -a idle --file build.export
add_token
fleet notifications heartbeat http://127.0.0.1:7430/heartbeat
fleet problems mute agent-lost:three --for 7d
fleet problems mute backup-file-failed --for 7d
fleet cluster backup schedule 1d --dir /dev/null/backups
fleet env cache flush prod --tag product-8
fleet cluster backup now --no-snapshot
sql "INSERT INTO people VALUES (2, 'after the last backup')"
fleet exec files -- /server /data/late 'only on the disks'
sleep 70 # for the upload of the WAL, and a round of the mirror
