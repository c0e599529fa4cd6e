# shellcheck shell=bash
# `./dev test`. Compiling overlaps with the downloads of a new machine.

# .github/workflows/long.yml lists them too.
readonly LONG_PARTS=(unit macos processes containers apps pairs upgrades packages month costs benchmarks)
readonly ALL_TESTS=(--workspace --lib --bins --test '*') # `--tests` would omit the scenarios
readonly SCENARIOS='binary(scenarios)' UPGRADES='test(/^(images::)?upgrade::/)'
readonly DEFAULT_IMAGES=(busybox nginx postgres python redis)

# What `./dev test` compiles and runs. `--rest` runs the complement, so CI misses no test.
readonly QUICK_PROGRAMS=(--workspace --lib --test model --test scenarios)
# The exceptions need large tools, or run simulations for minutes.
readonly QUICK_UNIT_TESTS='(kind(lib) | binary(model)) - test(/interoperability::|^(simulation|laws)::/)'
# In the order of the README.
readonly GUARANTEES=(whole_cluster_killed activations frontend_killed rollback without_quorum images::durable::faults images::protection)

run_tests() {
    local part parts=() tools=ensure_all_test_tools compile=compile_all_tests
    case "$*" in
        "")
            tools=ensure_quick_test_tools compile=compile_quick_tests
            parts=("unit tests" quick_unit_tests "guarantees" guarantees)
            ;;
        --rest) parts=("integration tests" other_tests "scenarios" other_scenarios) ;;
        --long) for part in "${LONG_PARTS[@]}"; do parts+=("$part" "long_$part"); done ;;
        "--long "*)
            [[ $# -eq 2 && " ${LONG_PARTS[*]} " == *" $2 "* ]] || die "choose one part of: ${LONG_PARTS[*]}"
            parts=("$2" "long_$2")
            ;;
        *) die "unknown option '$*' of ./dev test; it takes --rest or --long [PART]" ;;
    esac
    [ "${1:-}" != --long ] || export FLEET_LONG=1
    [ "$*" = --rest ] || rm -rf -- "$REPORTS"
    begin_tests
    stages "${PREPARE[@]}" "compiling the tests and installing their tools" prepare_tests "${parts[@]}"
    [ $# -gt 0 ] || say "CI also runs ./dev lint and ./dev test --rest"
    summary
}

# Uses $tools and $compile of run_tests.
prepare_tests() {
    start_job "$compile"
    "$tools"
    if is_root; then step "base images" base_images "${DEFAULT_IMAGES[@]}" || true; fi
    finish_job "$compile"
    if grep -q '^failed: compiling' "$RESULTS"; then summary; fi
}

# `cargo test` would build only the programs of the packages whose tests it runs.
compile_quick_tests() {
    if step "compiling fleet" build_binaries; then step "compiling the tests" quiet_cargo test --no-run "${QUICK_PROGRAMS[@]}" || true; fi
}

compile_all_tests() {
    if step "compiling fleet" build_binaries; then step "compiling" quiet_cargo test --no-run "${ALL_TESTS[@]}" || true; fi
}

# The tests make a missing image themselves, but that would count against their time.
base_images() { cluster-tests/base-images "$@" >/dev/null; }

# Over half of their time is spent waiting for timers, so they get one thread more than other tests.
quick_unit_tests() { NEXTEST_TEST_THREADS=4 nextest "unit tests" "${QUICK_PROGRAMS[@]}" -E "$QUICK_UNIT_TESTS"; }

guarantees() {
    local name
    nextest "guarantees" "${QUICK_PROGRAMS[@]}" -E "$SCENARIOS & $(of_guarantees)"
    for name in "${GUARANTEES[@]}"; do
        grep -qs "name=\"$name::" "$REPORTS/guarantees.xml" || fail "guarantees" "there is no scenario $name"
    done
}

of_guarantees() { (IFS='|' && echo "test(/^(${GUARANTEES[*]})::/)"); }

other_tests() { without_clusters "integration tests" "not ($QUICK_UNIT_TESTS)"; }

# without_clusters NAME FILTER
without_clusters() {
    nextest "$1" "${ALL_TESTS[@]}" -E "($2) - $SCENARIOS"
    step "rules of the month" quietly python3 -B -m unittest discover cluster-tests/month || true
    step "examples in comments" quietly cargo test --workspace --doc || true
}

# The compatibility checks mostly wait, and end long before the scenarios that run alone.
other_scenarios() {
    start_job compatibility
    scenarios "scenarios" "not $(of_guarantees)"
    finish_job compatibility
}

# scenarios NAME FILTER
scenarios() { nextest "$1" "${ALL_TESTS[@]}" -E "$SCENARIOS & ($2)"; }

compatibility() {
    local check reason
    for check in cluster-tests/compat/api.sh cluster-tests/compat/v*/check.sh; do
        if reason=$(obstacle_to "$check"); then
            skip "compatibility: $check" "$reason"
        else
            step "compatibility: $check" quietly "$check" "$(bin_dir)" || true
        fi
    done
}

# Prints why a check of compatibility cannot run on this machine. Fails if it can.
obstacle_to() {
    if ! is_root; then
        echo "it needs root"
    elif [[ $1 == */v[2-9]/* && ! -x /usr/lib/postgresql/15/bin/postgres ]]; then
        echo "its stored database needs postgresql-15, which only Debian 12 has"
    elif [[ $1 == */v[3-9]/* && ! -x $CACHE/tools/rclone/bin/rclone ]]; then
        echo "it needs rclone; install micromamba"
    else
        return 1
    fi
}

# --- the parts of --long -------------------------------------------------------------------------

long_unit() {
    local name="builder tests with the current buildah"
    without_clusters "unit tests" "all()"
    if ! is_root || ! command -v micromamba >/dev/null; then
        skip "$name" "they need root and micromamba"
    elif step "buildah of conda-forge" ensure_current_buildah; then
        FLEET_TEST_BUILDAH="$CACHE/tools/buildah/bin/buildah" nextest "$name" "${ALL_TESTS[@]}" -E 'binary(builder)'
    fi
}

long_macos() {
    if ! command -v micromamba >/dev/null; then
        skip "client for macOS" "it needs micromamba"
    elif step "Rust for macOS" ensure_rust_for_macos; then
        step "client for macOS" check_client_for_macos || true
    fi
}

# The C code of ring and zstd needs Apple's SDK. A type check links nothing, so their build scripts are overridden:
# cargo skips the script of a crate whose `links` has a table in the configuration.
check_client_for_macos() {
    local ring
    ring=$(cargo pkgid ring) && ring=${ring##*@}
    PATH="$RUST_FOR_MACOS/bin:$PATH" CARGO_TARGET_DIR="$CARGO_TARGET_DIR/macos" RUSTFLAGS="-D warnings" \
        quiet_cargo check --locked --package fleet-client --target "$MACOS" \
        --config "target.$MACOS.ring_core_${ring//./_}_.rustc-link-lib=[]" \
        --config "target.$MACOS.zstd.rustc-link-lib=[]"
}

long_processes() { scenarios "scenarios with processes" "not test(/^(images|pairs|upgrade|tutorial)::/)"; }

long_containers() {
    if is_root; then step "all base images" base_images || true; fi
    scenarios "scenarios with containers" "test(/^images::/) - test(/^images::apps::/) - $UPGRADES"
}

long_apps() {
    if is_root; then step "public apps" base_images gitea mariadb nodeapps phpapps pythonapps redmine || true; fi
    scenarios "apps" "test(/^images::apps::/)"
    if is_root; then
        ensure_framework_tools
        step "frameworks behind the cache" cluster-tests/frameworks/check.sh "$(bin_dir)" || true
    else
        skip "frameworks behind the cache" "they need root"
    fi
}

long_pairs() { scenarios "pairs" "test(/^pairs::/)"; }

long_upgrades() {
    ensure_release "$LAST_RELEASE" fleetd || true
    compatibility
    scenarios "upgrades" "$UPGRADES"
}

long_packages() {
    if is_root; then
        ensure_package_test_tools
        step "Debian system of the tutorial" quietly cluster-tests/tutorial/debian-root.sh || true
        step "Debian 13 of the tutorial" quietly env SYSTEM=debian-13 cluster-tests/tutorial/machines.sh --call system_root || true
        step "packages" cluster-tests/packages/check.sh "$(bin_dir)" || true
    else
        skip "packages" "they need root"
    fi
    scenarios "tutorial" "test(/^tutorial::/)"
    if is_root && [ "$(uname -m)" = x86_64 ] && is_packaged linux-image-cloud-amd64; then
        ensure_emulator
        step "virtual machine" cluster-tests/vm/check.sh "$(bin_dir)" || true
    else
        skip "virtual machine" "it needs root and Debian on x86-64"
    fi
}

long_month() {
    local programs=$FLEET_BIN_DIR first seed seeds events pids=()
    read -ra seeds <<<"${FLEET_MONTH_SEED:-$RANDOM}"
    read -ra events <<<"${FLEET_MONTH_EVENTS:-}"
    ensure_tutorial_tools
    if ! is_root || ! hash knotd pebble 2>/dev/null || [ ! -x "$CACHE/tools/rclone/bin/rclone" ]; then
        skip "month" "it needs root, knot, pebble and rclone"
        return
    fi
    # Dev builds take CPU from the apps, and so does copying their large packages.
    if [ "$programs" = "$(bin_dir)" ]; then
        step "release build" build_release || return 0
        programs=$(release_dir)
    fi
    first=$programs
    if [[ ${FLEET_MONTH_EVENTS:-upgrade} == *upgrade* ]]; then
        first=$CACHE/released/$LAST_RELEASE-release
        ensure_release "$LAST_RELEASE-release" fleet fleetd || return 0
    fi
    for seed in "${seeds[@]}"; do
        # Without `exec` in a subshell, Ctrl-C would not reach a command in the background.
        (exec cluster-tests/month/run.sh "$REPORTS/month/$seed" "$first" "$programs" "$seed" "${events[@]}") &
        pids[seed]=$!
    done
    for seed in "${seeds[@]}"; do step "month with seed $seed" wait "${pids[seed]}" || true; done
}

long_costs() {
    ensure_valgrind
    if [ ! -e "scripts/profiles/$(profile_name)" ] || ! command -v valgrind >/dev/null; then
        skip "costs" "they need valgrind, and are recorded for the compiler in scripts/profiles"
    elif step "release build" build_release && step "programs that plan" link_planning_programs; then
        FLEET_BIN_DIR=$(release_dir) step "costs" "$(bin_dir)/fleet-bench" costs || true
    fi
}

# Each benchmark at its smallest size. `costs` has its own part. Their figures do not count here, so those that mostly
# wait run beside the others.
readonly BUSY_BENCHMARKS=(autoscale cache "commits 256" dashboard images "ingress h2" planning queries "scheduler 30" team)
readonly WAITING_BENCHMARKS=(overload "data --scale 0.001" "failover 1" idle "logs 10000" "mirrors files 100" releases
    "restores 0.001" "scale 30")

long_benchmarks() {
    local line
    is_root || { skip "benchmarks" "they need root" && return; }
    step "release build" build_release --package fleet-simnodes && step "programs that plan" link_planning_programs || return 0
    for line in "${BUSY_BENCHMARKS[@]}" "${WAITING_BENCHMARKS[@]}"; do ensure_tools_of "${line%% *}"; done
    start_job waiting_benchmarks
    benchmarks "${BUSY_BENCHMARKS[@]}"
    finish_job waiting_benchmarks
}

waiting_benchmarks() { benchmarks "${WAITING_BENCHMARKS[@]}"; }

benchmarks() {
    local line words
    for line in "$@"; do
        read -ra words <<<"$line"
        FLEET_BIN_DIR=$(release_dir) step "bench $line" "$(bin_dir)/fleet-bench" "${words[@]}" || true
    done
}
