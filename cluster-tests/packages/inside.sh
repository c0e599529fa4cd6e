#!/usr/bin/env bash
# The steps of check.sh that run in the new root directory.
set -euo pipefail

readonly URL=http://web.prod.hello.localhost:8080/

# retry COMMAND...: repeats a command for up to a minute, until it succeeds.
retry() {
    for _ in $(seq 300); do
        "$@" >/dev/null 2>&1 && return
        sleep 0.2
    done
    "$@"
}

install() {
    # Only the packages and what they recommend, and tools for the checks.
    apt-get install -y -qq --no-install-recommends man-db procps systemd >/dev/null
    # shellcheck disable=SC2046 # one word per package
    apt-get install -y -qq --no-install-recommends /srv/packages/first/*.deb \
        $(dpkg-deb --field /srv/packages/first/fleetd_*.deb Recommends | tr -d ,) >/dev/null
    for page in fleet fleetd fleet.yml; do
        man "$page" | sed -n '/^NAME/{n;p}' | grep -F "$page"
    done
    systemd-analyze verify /lib/systemd/system/fleetd.service
    fleetd --config /etc/fleet/fleetd.toml check
}

# Each container has a keeper, which ends with it.
frontends() { pgrep -f 'fleetd keep'; }

use() {
    ip link set lo up
    fleetd --dev 2>/srv/fleetd.log &
    trap '[ $? -eq 0 ] || tail /srv/fleetd.log; ! command -v fleetd >/dev/null || fleetd stop --all' EXIT
    retry fleet status
    mkdir /srv/hello && cd /srv/hello
    echo 'Hello from the package' >index.html
    # There is no network, and so no base image.
    cp /srv/busybox .
    printf '%s\n' 'FROM scratch' 'COPY . /' 'EXPOSE 8000' 'CMD ["/busybox", "httpd", "-f", "-p", "8000"]' >Dockerfile
    fleet init
    fleet apps create hello
    fleet deploy
    curl -fsS "$URL" | grep 'Hello from the package'
    upgrade_under_load
    remove
}

upgrade_under_load() {
    local before sent failed
    before=$(frontends)
    [ -n "$before" ]
    while [ ! -e /srv/upgraded ]; do
        curl -s -m 10 -o /dev/null -w '%{http_code}\n' "$URL" || true
    done >/srv/responses &
    dpkg -i /srv/packages/next/*.deb
    retry fleet cluster status --check
    touch /srv/upgraded
    wait $!
    sent=$(wc -l </srv/responses)
    failed=$(grep -cv '^200$' /srv/responses || true)
    echo "requests during the upgrade: $sent, failed: $failed"
    [ "$sent" -gt 0 ] && [ "$failed" -eq 0 ] || exit 1
    [ "$(frontends)" = "$before" ]
    echo "the frontends have the same pids"
    for process in --dev hold control ingress; do
        retry test "/proc/$(pgrep --newest -f "fleetd $process")/exe" -ef /usr/bin/fleetd
    done
    fleet node list | grep -F "$(fleetd --version | cut -d ' ' -f 2)"
}

remove() {
    mkdir -p /var/lib/fleet && touch /var/lib/fleet/data
    dpkg --remove fleetd
    if curl -s "$URL"; then exit 1; fi
    [ -e /var/lib/fleet/data ]
    [ -e /etc/fleet/fleetd.toml ]
    dpkg --purge fleetd
    [ ! -e /var/lib/fleet ]
    [ ! -e /etc/fleet ]
}

"$1"
