# shellcheck shell=sh
# fill.sh data|rollouts: what `stored.py make` puts into three new nodes. Between the two stages, it reboots the node three.
# shellcheck source=cluster-tests/compat/fill.sh
. "$(dirname "$0")/../fill.sh"
sql() { echo "$1" | fleet resources console database; }
redis() { echo "$1" | fleet resources console redis; }
write() { fleet exec "$1" -- /server "$2" "$3"; }

data() {
    printf 'FROM scratch\nCOPY server version /\nCOPY version /data/seed\nCMD ["/server"]\n' > store/Dockerfile
    printf one > store/version
    cp "$(dirname "$0")/fleet.yml" "$(dirname "$0")/rolling.yml" store

    # The app starts on the node three, which so has the primary and the sources of the mirrors
    on three
    fleet node init
    add_token
    fleet apps create store
    fleet env guard prod 0
    fleet env recycling prod off
    fleet snapshot schedule off
    fleet deploy store

    # A database that is added as in the dashboard
    digest=$(fleet builds -o json | grep -o '"sha256": "[0-9a-f]*"' | head -n 1)
    curl -ksS --fail-with-body --connect-to ::127.0.0.1:7622 https://dashboard.apps.example/api/v1/Builds/Create \
        -H "Authorization: Bearer $(cat client/token)" \
        -d "{\"request_id\": \"add\", \"app\": \"store\", \"environment\": \"prod\", $digest, \"name\": \"0123abc\", \"add_resources\": [\"postgres\"]}"
    await 'builds info 0123abc' AVAILABLE
    fleet promote

    sql "CREATE TABLE people (id int, name text); INSERT INTO people VALUES (1, 'in the snapshot')"
    redis 'SET early in-the-snapshot'
    write files /data/upload 'in a directory'
    write files /app.db 'in a kept file'
    write sized /data/upload 'in a sized volume'

    # Written files, which become kept data when their container ends
    write web /upload 'outside a volume'
    fleet restart web --wait
    await 'kept list' '"id"'

    # A standby and mirrors. The node one is no worker, so the node two gets them all
    join two
    join one --role control --role ingress
    fleet cluster protect --yes

    # This puts the state so far into a Raft snapshot; the rest is in the log
    fleet cluster key rotate
}

rollouts() {
    fleet cluster protect --yes
    fleet apps export store --file app.export
    add_bucket
    await 'resources info database' '"from"'
    fleet cluster backup now
    sql "INSERT INTO people VALUES (2, 'after the last backup')"
    redis 'SET late only-on-the-disks'
    write files /data/late 'only on the disks'
    write sized /data/late 'only on the disks'

    fleet apps create rolling
    fleet env create guarded -a rolling
    for environment in prod guarded; do
        fleet env guard $environment 0 -a rolling
        fleet snapshot schedule off -a rolling -e $environment
        fleet deploy store --manifest rolling.yml -a rolling -e $environment
    done

    # One rollout is in its guard period. The other has replaced `web`, and waits for `gated`
    printf two > store/version
    fleet env guard guarded 1h -a rolling
    fleet deploy store --manifest rolling.yml -a rolling -e guarded --no-wait
    sed -i s,/version,/gate/open, store/rolling.yml
    fleet deploy store --manifest rolling.yml -a rolling -e prod --no-wait
    sleep 70 # for the upload of the WAL, and a round of each mirror
}

"$1"
