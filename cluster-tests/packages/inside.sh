#!/usr/bin/env bash
# The steps of check.sh that run in the new root directory.
set -euo pipefail

URL=http://web.prod.hello.localhost/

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
    apt-get install -y -qq --no-install-recommends man-db procps systemd systemd-sysv >/dev/null
    # shellcheck disable=SC2046 # one word per package
    apt-get install -y -qq --no-install-recommends /srv/packages/first/*.deb \
        $(dpkg-deb --field /srv/packages/first/fleetd_*.deb Recommends | tr -d ,) >/dev/null
    for page in fleet fleetd fleet.yml; do
        man "$page" | sed -n '/^NAME/{n;p}' | grep -F "$page"
    done
    systemd-analyze verify /lib/systemd/system/fleetd*.service
    fleetd --config /etc/fleet/fleetd.toml check
}

try_without_systemd() {
    URL=http://web.prod.hello.localhost:8080/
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
    deploy
    upgrade /usr/bin dpkg -i /srv/packages/next/*.deb
    remove
}

run_package() {
    dpkg -i /srv/packages/first/*.deb
    start_service
    upgrade /usr/bin dpkg -i /srv/packages/next/*.deb
    under_load systemctl restart fleetd
    under_load systemctl kill --signal KILL fleetd
}

after_reboot() {
    retry serves
    remove
    dpkg --purge fleet
}

run_archive() {
    for version in first next; do
        tar -xf /srv/packages/$version/*.tar.gz -C /srv/packages/$version --strip-components 1
    done
    /srv/packages/first/install.sh
    start_service
    upgrade /usr/local/bin /srv/packages/next/install.sh
}

# Deploys a plain process, because systemd-nspawn does not allow containers in it.
start_service() {
    systemctl enable --now fleetd
    fleet node init --domain localhost >/dev/null
    cd /srv/hello
    rm -f Dockerfile
    # shellcheck disable=SC2016 # the app's shell expands it
    printf '%s\n' 'services:' '  web:' '    command: exec ./busybox httpd -f -p $PORT' '    port: 8000' >fleet.yml
    deploy
}

deploy() {
    fleet apps create hello
    fleet deploy
    serves
}

serves() { curl -fsS -m 10 "$URL" | grep 'Hello from the package'; }

# The pids of the servers, without the children that handle their requests.
frontends() {
    ps -C busybox -o pid=,ppid= |
        awk '{ parent[$1] = $2 } END { for (pid in parent) if (!(parent[pid] in parent)) print pid }' | sort
}

# upgrade DIRECTORY COMMAND...: the command must replace all processes by the program in the directory.
upgrade() {
    under_load "${@:2}"
    for process in '--(dev|config)' hold control ingress gateway; do
        retry test "/proc/$(pgrep --newest -f "fleetd $process")/exe" -ef "$1/fleetd"
    done
    fleet node list | grep -F "$("$1/fleetd" --version | cut -d ' ' -f 2)"
}

# under_load COMMAND...: no request may fail and no frontend may restart.
under_load() {
    local before sent failed
    before=$(frontends)
    [ "$(wc -w <<<"$before")" -eq 2 ]
    rm -f /srv/done
    while [ ! -e /srv/done ]; do
        curl -s -m 10 -o /dev/null -w '%{http_code}\n' "$URL" || true
    done >/srv/responses &
    retry test -s /srv/responses
    "$@"
    retry fleet cluster status --check
    touch /srv/done
    wait $!
    sent=$(wc -l </srv/responses)
    failed=$(grep -cv '^200$' /srv/responses || true)
    echo "requests during ${*:1:2}: $sent, failed: $failed"
    [ "$sent" -gt 0 ] && [ "$failed" -eq 0 ] || exit 1
    [ "$(frontends)" = "$before" ]
    echo "the frontends have the same pids"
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
