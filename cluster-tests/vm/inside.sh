#!/usr/bin/env bash
# The steps of check.sh, one for each boot of the virtual machine. The machine reboots after each.
#
# The apps `box` (a container) and `plain` serve requests. `store` is a singleton with a volume.
set -Eeuo pipefail
trap 'echo "line $LINENO failed: $BASH_COMMAND"; diagnose' ERR

readonly APPS=(box plain store) LOADED=(box plain)

# The default timeouts are too short for emulation on a busy machine.
fleet() { command fleet --timeout 10m "$@"; }

diagnose() {
    [ "$BASH_SUBSHELL" -eq 0 ] || return 0
    journalctl --no-pager --output=short-monotonic --lines=60 --unit='fleet*'
    fleet events | tail -n 40
}

first_boot() {
    dpkg -i /srv/*.deb >/dev/null
    systemctl enable --now fleetd
    fleet node init --domain localhost >/dev/null
    load_profile_for_path
    deploy box /app 25
    deploy plain ./app 25
    deploy store ./app 1 'singleton: true' 'volumes: [/data]'
    if fleet node describe vm | grep -x Problems: -A 9 | grep adoption; then false; fi
    prepare_reboot
}

second_boot() {
    check_reboot
    check_writes
    # A singleton stops when its lease expires: without the agent, and during a slow restart of control.
    fleet apps delete store --no-confirm --no-snapshot >/dev/null
    start_load
    check_library_update
    systemctl stop fleetd
    for app in "${LOADED[@]}"; do serves "$app"; done
    remember_supervisor
}

third_boot() {
    check_reboot "${LOADED[@]}"
    check_exec_out_of_memory
    check_ranks
    check_node_out_of_memory
    check_staging_is_killed_first
}

# retry COMMAND...: repeats a command for up to five minutes, until it succeeds.
retry() {
    local end=$((SECONDS + 300))
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$end" ] || { "$@"; return; }
        sleep 1
    done
}

# expect WHAT ACTUAL EXPECTED
expect() {
    echo "$1: $2"
    [ "$2" = "$3" ] || { echo "expected: $3" && false; }
}

serves() { curl -fsS -m 60 "http://web.prod.$1.localhost/"; }
pid_of() { pgrep --newest -f "^[^ ]*fleetd $1"; }
has_event() { [[ "$(fleet events --limit 1000)" == *"$1"* ]]; }

# A profile of the machine that would keep the container's program from listening.
load_profile_for_path() { echo '/app { /app mr, }' | apparmor_parser --replace --skip-cache; }

# deploy APP PROGRAM LINGER [KEY...]
deploy() {
    mkdir "/srv/$1" && cd "/srv/$1"
    cp /srv/app .
    local scale='{count: 1}'
    if [ "$1" = box ]; then
        printf '%s\n' 'FROM scratch' 'COPY app /' >Dockerfile
        scale='{count: 1, memory: 64}'
    fi
    {
        printf '%s\n' 'services:' '  web:'
        printf '    %s\n' "command: [$2]" 'port: 8000' "environment: [LINGER=$3]" "scale: $scale" \
            'health: {grace: 300, timeout: 30}' "lifecycle: {preStop: [$2, pre-stop]}" 'termination: {grace: 120}' "${@:4}"
    } >fleet.yml
    fleet apps create "$1" >/dev/null
    fleet deploy --app "$1" >/srv/deploy.log 2>&1 || { cat /srv/deploy.log && false; }
    serves "$1"
}

# Each client always has a request in flight. Its unit does not take part in the shutdown.
start_load() {
    local app
    rm -f /srv/*.responses
    for app in "${LOADED[@]}"; do
        # shellcheck disable=SC2016 # the inner shell expands it
        systemd-run --quiet --property=DefaultDependencies=no --property="StandardOutput=append:/srv/$app.responses" \
            sh -c 'while curl -s -w "%{http_code}\n" "$1"; do :; done' - "http://web.prod.$app.localhost/slow"
    done
    for app in "${LOADED[@]}"; do retry test -s "/srv/$app.responses"; done
}

remember_supervisor() { pid_of hold >/srv/supervisor; }

prepare_reboot() {
    start_load
    systemd-run --quiet --property=DefaultDependencies=no --property=StandardOutput=append:/srv/writes \
        sh -c 'while curl -fs http://web.prod.store.localhost/put; do echo; sleep 1; done'
    retry test -s /srv/writes
    remember_supervisor
}

# The volume has each acknowledged write, and the one of the exit.
check_writes() {
    expect 'writes in the volume' "$(curl -fsS -w '%header{size}' http://web.prod.store.localhost/size)" \
        "$(($(wc -l </srv/writes) + 1))"
}

# check_reboot [APP...]: checks what the apps recorded during the last boot.
check_reboot() {
    local app
    [ $# -gt 0 ] || set -- "${APPS[@]}"
    for app; do
        retry serves "$app"
        touch "/srv/$app.seen"
        fleet logs --app "$app" --since 2h | grep -oE 'at [0-9]+ [a-z].*' >"/srv/$app.all"
        grep -vxFf "/srv/$app.seen" "/srv/$app.all" >"/srv/$app.log"
        mv "/srv/$app.all" "/srv/$app.seen"
        grep -v request "/srv/$app.log" | sed "s/^/$app: /"
        expect "stop of $app" "$(sort -nk 2 "/srv/$app.log" | awk '$3 != "request" { print $3 }' | xargs)" \
            'pre-stop main-sigterm exit'
    done
    expect 'sender for plain' "$(awk '$3 == "main-sigterm" { print $4 }' /srv/plain.log)" "$(</srv/supervisor)"
    for app in "${LOADED[@]}"; do
        # The last attempt of a client finds the port closed, and has the status 000.
        expect "responses of $app" "$(sed '${/^000$/d}' "/srv/$app.responses" | uniq -c | xargs)" \
            "$(grep -c request "/srv/$app.log") 200"
    done
    if [[ " $* " == *' store '* ]]; then
        expect 'last three to act' "$(cd /srv && grep '' {box,plain,store}.log | sort -nk 2 | tail -n 3 | cut -d . -f 1 | xargs)" \
            'store store store'
    fi
    if fleet events --limit 1000 | grep ' failed'; then false; fi
}

# Replaces the C library as dpkg does. The responses are checked after the reboot.
check_library_update() {
    local process libc=/usr/lib/x86_64-linux-gnu/libc.so.6 apps
    apps=$(pgrep --oldest -x app)
    cp "$libc" "$libc.new" && mv "$libc.new" "$libc"
    systemctl restart fleetd
    for process in --config hold log-writer control ingress gateway; do retry has_current_libc "$process"; done
    cp "$libc" "$libc.new" && mv "$libc.new" "$libc"
    fleetd upgrade
    for process in --config hold log-writer control ingress gateway; do has_current_libc "$process"; done
    expect 'oldest app after two library updates' "$(pgrep --oldest -x app)" "$apps"
}

has_current_libc() { grep -q 'libc.so.6$' "/proc/$(pid_of "$1")/maps"; }

# A command that exceeds the frontend's memory limit is killed alone.
check_exec_out_of_memory() {
    local before status=0
    before=$(pgrep --oldest -fx /app)
    fleet exec --app box web -- /app eat </dev/null || status=$?
    expect 'status of the command' "$status" 137
    expect 'server after the command' "$(pgrep --oldest -fx /app)" "$before"
}

# priority PID: prints its OOM score and its CPU weight.
priority() { cat "/proc/$1/oom_score_adj" "/sys/fs/cgroup$(cut -d : -f 3 "/proc/$1/cgroup")/cpu.weight" | xargs; }

check_ranks() {
    fleet env create staging --app box --no-source-environment >/dev/null
    fleet promote --app box --from prod --env staging >/dev/null
    expect 'container of prod' "$(priority "$(pgrep --oldest -fx /app)")" '400 100'
    expect 'process of prod' "$(priority "$(pgrep --oldest -fx '\./app')")" '400 100'
    expect 'container of staging' "$(priority "$(pgrep --newest -fx /app)")" '1000 25'
    fleet node list | grep '[0-9]/[0-9]* MiB'
}

# An app without a limit is killed before the machine runs out of memory.
check_node_out_of_memory() {
    local start=$SECONDS since=$EPOCHSECONDS
    curl -s -o /dev/null http://web.prod.plain.localhost/eat || true
    until has_event 'its node ran out of memory'; do
        fleet status >/dev/null
        serves box
        [ $((SECONDS - start)) -lt 300 ]
    done
    # It has over 60 % of the memory, so its rank does not make the kernel kill staging instead.
    echo "the app was killed after $((SECONDS - start)) s"
    expect 'kills for the whole machine' "$(dmesg | grep -c global_oom || true)" 0
    retry has_log plain 'its node ran out of memory'
    # Only printed, because a busy host also makes the emulated agent miss its deadlines.
    echo "lost connections to control: $(journalctl --unit fleetd --since "@$since" | grep -c 'not connected' || true)"
}

check_staging_is_killed_first() {
    retry serves plain
    retry curl -fs http://web.staging.box.localhost/
    dmesg --clear
    curl -s -m 20 -o /dev/null http://web.prod.plain.localhost/share || true
    retry killed_scores
    expect 'score of the first victim' "$(killed_scores | sed -n 1p)" 1000
}

killed_scores() { dmesg | grep -oP 'Killed process .* oom_score_adj:\K[0-9]+'; }

has_log() { [[ "$(fleet logs --app "$1")" == *"$2"* ]]; }

"$1"
echo "$1 passed"
