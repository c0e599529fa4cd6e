# shellcheck shell=bash
# `./dev test` and `./dev lint`.
#
# Compiling takes most of the CPU time, while tests often wait. So the daemons and the scenarios are compiled first,
# and everything else is compiled at low priority while tests run.

# Scenarios that load the machine, or depend on rates and latencies. No other test runs beside them.
readonly ALONE=(a_thousand_frontends agent_frozen:: autoscaling dashboard::journeys guard:: hogs:: hostile_clients::
    idle:: ingress_killed:: leader_killed:: load_balancers:: without_quorum:: worker_partitioned::
    canaries::the_shares many_nodes::nodes sleep::held_requests)
readonly UPGRADES=upgrade:: # these need the last release
readonly SCENARIOS_AT_ONCE=3 # their daemons and image builds already keep two cores busy
readonly NORMAL=0 LOW=19 # nice values

run_tests() {
    case "${1:-}" in
        "") ;;
        --long) export FLEET_LONG=1 ;;
        *) die "unknown option '$1' of ./dev test; it takes --long" ;;
    esac
    export RUST_BACKTRACE=0 # backtraces of the test harness would hide the failure message
    stages "installing build tools" ensure_build_tools "installing test tools" prepare_tests \
        "base images" base_images "compiling fleet" finish_build "cluster tests" cluster_tests \
        "upgrade tests" upgrade_tests "unit tests" unit_tests "cluster tests, alone" cluster_tests_alone \
        "lints" finish_lints
    summary
}

lint() {
    stages "${PREPARE[@]}" "installing lint tools" ensure_lint_tools "quick lints" quick_lints "slow lints" slow_lints
    summary
}

# --- stages of ./dev test ------------------------------------------------------------------------

prepare_tests() {
    start_job "$NORMAL" build_for_scenarios
    ensure_all_test_tools
    quick_lints
}

base_images() {
    if is_root; then
        step "base images" cluster-tests/base-images || true
        step "Debian system of the tutorial" tutorial_root || true
    else
        skip "tests of containers" "they need root"
    fi
}

tutorial_root() {
    cluster-tests/tutorial/debian-root.sh >"$LOG_DIR/tutorial" 2>&1 || { tail -n 30 "$LOG_DIR/tutorial" && false; }
}

finish_build() {
    finish_job build_for_scenarios
    ensure_rocksdb # for its variables
    SCENARIOS=$(sed -n 's|.*"executable":"\([^"]*/scenarios-[^"/]*\)".*|\1|p' "$LOG_DIR/build_for_scenarios/artifacts")
    [ -x "$SCENARIOS" ] || fail "cluster tests" "they were not compiled"
}

cluster_tests() {
    [ -x "$SCENARIOS" ] || return 0
    start_released_build
    start_job "$LOW" build_unit_tests
    scenarios "cluster tests" --test-threads="$SCENARIOS_AT_ONCE" --skip="$UPGRADES" "${ALONE[@]/#/--skip=}"
}

upgrade_tests() {
    [ -x "$SCENARIOS" ] || return 0
    start_job "$NORMAL" compatibility
    finish_job build_released
    [ ! -x "$RELEASED_DIR/fleetd" ] || export FLEET_RELEASED_BIN_DIR="${FLEET_RELEASED_BIN_DIR:-$RELEASED_DIR}"
    scenarios "upgrade tests" --test-threads=$((SCENARIOS_AT_ONCE - 1)) "$UPGRADES"
    finish_job compatibility
}

unit_tests() {
    finish_job build_unit_tests
    start_job "$LOW" slow_lints
    cargo_step "unit tests" quiet_cargo test --workspace --no-fail-fast
    if [ -n "${FLEET_LONG:-}" ] && is_root; then current_buildah_tests; fi
}

current_buildah_tests() {
    local name="builder tests with the current buildah"
    if ! command -v micromamba >/dev/null; then
        skip "$name" "micromamba is not installed"
    elif step "buildah of conda-forge" ensure_current_buildah; then
        FLEET_TEST_BUILDAH="$CACHE/tools/buildah/bin/buildah" cargo_step "$name" quiet_cargo test --workspace --test builder
    fi
}

cluster_tests_alone() {
    [ -x "$SCENARIOS" ] || return 0
    scenarios "cluster tests, alone" --test-threads=1 "${ALONE[@]}"
    if [ -n "${FLEET_LONG:-}" ] && is_root; then
        ensure_package_test_tools
        step "packages" cluster-tests/packages/check.sh "$(bin_dir)" || true
        virtual_machine
    fi
}

virtual_machine() {
    if [ "$(uname -m)" != x86_64 ] || ! is_packaged linux-image-cloud-amd64; then
        skip "virtual machine" "it needs Debian on x86-64"
        return
    fi
    ensure_emulator
    step "virtual machine" cluster-tests/vm/check.sh "$(bin_dir)" || true
}

finish_lints() { finish_job slow_lints; }

# scenarios NAME ARGUMENT...: without cargo, which would wait for the job that has locked the target directory.
scenarios() {
    cargo_step "$1" env --chdir=cluster-tests "CARGO_MANIFEST_DIR=$PWD/cluster-tests" \
        "FLEET_BIN_DIR=$(realpath "$(bin_dir)")" "$SCENARIOS" "${@:2}"
}

# --- jobs ----------------------------------------------------------------------------------------

build_for_scenarios() {
    touch "$LOG_DIR/artifacts"
    ensure_rocksdb
    step "build of the daemons and scenarios" list_artifacts || : >"$LOG_DIR/artifacts"
}

list_artifacts() { build_binaries --test scenarios --message-format=json-render-diagnostics >"$LOG_DIR/artifacts"; }

# The unit tests report a failure of this build.
build_unit_tests() { quiet_cargo test --workspace --no-run >/dev/null 2>&1 || true; }

compatibility() {
    local check
    if ! is_root; then
        skip "compatibility checks" "they need root"
        return
    fi
    for check in cluster-tests/compat/api.sh cluster-tests/compat/v*/check.sh; do
        step "compatibility: $check" "$check" "$(bin_dir)" || true
    done
}

# --- the last release ----------------------------------------------------------------------------

readonly RELEASED_DIR="$CACHE/released/$RELEASED"

start_released_build() {
    [ -z "${FLEET_RELEASED_BIN_DIR:-}" ] && [ ! -x "$RELEASED_DIR/fleetd" ] || return 0
    if ! git cat-file -e "$RELEASED" 2>/dev/null; then
        skip "upgrade from the last release" "this clone does not have commit $RELEASED"
        return
    fi
    # A copy of the compiled dependencies. In a shared target directory, the build would replace the current programs.
    local target="$RELEASED_DIR/source/target"
    rm -rf -- "$RELEASED_DIR/source"
    mkdir -p "$target"
    env --chdir="$CARGO_TARGET_DIR" find debug/{.fingerprint,build,deps} -mindepth 1 -maxdepth 1 \
        ! -name 'fleet*' ! -name 'libfleet*' \( -type d -o -name '*.*' \) -exec cp -a --parents -t "$target" {} +
    start_job "$LOW" build_released
}

build_released() { step "build of the last release (once)" compile_released || true; }

# Its own crates are not optimised, which saves most of the time, except the two that process image layers.
# `--workspace` selects the features of the copied dependencies.
compile_released() (
    local unoptimised
    git archive "$RELEASED" | tar -x -C "$RELEASED_DIR/source" && cd "$RELEASED_DIR/source" || exit
    mapfile -t unoptimised < <(sed -En -e '/^fleet-(blobs|images) /d' \
        -e 's/^(fleet-[a-z-]+) = \{ path.*/--config=profile.dev.package.\1.opt-level=0/p' Cargo.toml)
    unset FLEET_BUILD_VERSION
    quiet_cargo build --locked --target-dir target --workspace --bin fleetd "${unoptimised[@]}" &&
        mv target/debug/fleetd "$RELEASED_DIR/" && rm -rf -- "$RELEASED_DIR/source"
)

# --- lints ---------------------------------------------------------------------------------------

quick_lints() {
    step "format" cargo fmt --all -- --check || true
    step "shellcheck" shellcheck --external-sources dev scripts/*.sh scripts/build-rocksdb scripts/package \
        contrib/*.sh contrib/debian/fleetd.p* .ci/run cluster-tests/base-images cluster-tests/*/*.sh \
        cluster-tests/compat/v*/*.sh examples/api/*.sh model/src/data/resource/engine/*.sh \
        node/builder/src/build/buildah/runtime.sh node/dashboard/tools/*.sh || true
    step "pages: types, lints, format" npm --prefix node/dashboard run --silent --no-update-notifier check || true
    local apps=(cluster-tests/src/data_bench/app.py cluster-tests/tests/scenarios/moves/ledger.py
        cluster-tests/fixtures/{cloudflare_api,mail_server,peer,routes/server,versions/versions}.py)
    step "pyflakes" /usr/bin/python3 -m pyflakes cluster-tests/compat cluster-tests/fixtures/compose "${apps[@]}" || true
    step "mypy" /usr/bin/python3 -m mypy --cache-dir=/dev/null cluster-tests/compat/*.py "${apps[@]}" || true
}

slow_lints() {
    # `--all-targets` omits the scenarios, because they are excluded from a plain `cargo test`.
    step "clippy" quiet_cargo clippy --workspace --all-targets -- -D warnings || true
    step "clippy: scenarios" quiet_cargo clippy --workspace --test scenarios -- -D warnings || true
    deny
}

# Checks licences, bans and sources. Advisories are reported as skipped if their database is unreachable.
deny() {
    if ! ensure_cargo_deny; then
        skip "cargo deny" "cargo-deny is not installed and could not be fetched"
        return
    fi
    step "cargo deny: licences, bans, sources" cargo deny --log-level error check licenses bans sources || true
    if timeout 120 cargo deny --log-level off fetch db >"$LOG_DIR/fetch" 2>&1; then
        step "cargo deny: advisories" cargo deny --log-level error check advisories || true
    else
        skip "cargo deny: advisories" "the advisory database is unreachable"
    fi
}
