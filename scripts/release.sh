# shellcheck shell=bash
# The release build, with profile-guided optimisation (docs/adr/0003-one-cargo-profile.md).

release_dir() { echo "$CARGO_TARGET_DIR/$(rustc --print host-tuple)/release"; }

# The symbols in a profile depend on the compiler.
profile_name() { echo "rust-$(rustc -V | cut -d ' ' -f 2)-$(rustc -vV | sha256sum | cut -c -8).profdata.gz"; }

# build_release [ARGUMENT OF CARGO...]
build_release() {
    local packed profile
    packed="scripts/profiles/$(profile_name)"
    mkdir -p "$CACHE/profiles"
    if [ ! -e "$packed" ] && [ -n "${FLEET_PGO:-}" ]; then
        packed="$CACHE/profiles/$(sha256sum Cargo.lock | cut -c -12)-$(profile_name)"
        [ -e "$packed" ] || train "$packed"
    fi
    if [ ! -e "$packed" ]; then
        say "scripts/profiles has nothing for this compiler, so fleetd will need more CPU; use Rust $RUST_PINNED on x86-64, or FLEET_PGO=1 to make a profile" >&2
        compile_release "$@"
        return
    fi
    # Cargo compiles everything again when the name or the time of this file changes.
    profile="$CACHE/profiles/$(sha256sum "$packed" | cut -c -12)"
    [ -e "$profile" ] || { gunzip <"$packed" >"$profile.new" && mv "$profile.new" "$profile"; }
    compile_with "-Cprofile-use=$profile" "$@"
}

# `--target` keeps RUSTFLAGS away from build scripts and macros.
compile_release() (
    use_rocksdb build-rocksdb || exit
    awk '/^(MemAvailable|SwapFree):/ { kb += $2 } END { exit kb < 6e6 }' /proc/meminfo ||
        say "the compiler needs about 6 GB of free memory and may be killed; add swap, or build on a larger machine" >&2
    quiet_cargo build --locked --release --package fleetd --package fleet-client --package fleet-model \
        --target "$(rustc --print host-tuple)" "$@"
)

# Links the programs that repeat plans with the model of the release build. For an example, cargo would enable the
# features of the tests, and so compile most crates again.
link_planning_programs() {
    local name
    for name in plan_cost scaling_cost; do
        rustc --edition 2024 -C opt-level=2 --extern "fleet_model=$(release_dir)/libfleet_model.rlib" \
            -L "dependency=$(release_dir)/deps" -L "dependency=$CARGO_TARGET_DIR/release/deps" \
            -o "$(release_dir)/$name" "model/examples/$name.rs" || return
    done
}

# compile_with FLAGS ARGUMENT...: a mapped profile has no data about indirect calls, and cannot be read unless
# `-disable-vp` turns that off.
compile_with() {
    RUSTC_WRAPPER="$PWD/scripts/rustc-for-profile" RUSTFLAGS="${RUSTFLAGS:-} $1 -Cllvm-args=-disable-vp" compile_release "${@:2}"
}

store_profile() { train "scripts/profiles/$(profile_name)"; }

# train FILE: counts the branches that the benchmarks take.
train() {
    local llvm benchmark raw="$CACHE/profiles/raw"
    llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
    command -v "llvm-profdata-$llvm" >/dev/null || install_packages "llvm-$llvm"
    for benchmark in cache commits queries; do
        ensure_tools_of "$benchmark"
    done
    # With `%c`, the counters are in a mapped file, and so survive the SIGKILL that ends a benchmark.
    compile_with "-Cprofile-generate=$raw/%c -Cllvm-args=-runtime-counter-relocation" --bin fleetd
    build_binaries
    rm -rf -- "$raw"
    mkdir -p "$raw" "$LOG_DIR/training"
    cp "$(release_dir)/fleetd" "$(bin_dir)"/{fleet,fleet-simnodes} "$LOG_DIR/training/"
    echo "running benchmarks for the profile" >>"$LOG_DIR/progress"
    printf '%s\n' commits queries "ingress GET" "scale 100" "ingress h2" cache |
        FLEET_BIN_DIR="$LOG_DIR/training" xargs --max-procs 4 --max-lines=1 "$(bin_dir)/fleet-bench" >/dev/null
    "llvm-profdata-$llvm" merge --text --failure-mode=all --output - "$raw" | select_functions >"$LOG_DIR/counts"
    "llvm-profdata-$llvm" merge --output "$LOG_DIR/profile" "$LOG_DIR/counts"
    gzip --best <"$LOG_DIR/profile" >"$1"
    rm -rf -- "$raw"
}

# Keeps the first paragraph, which has the header, and those with a count of 1,000. All would make the file too large,
# and code that no benchmark runs would count as cold. That is wanted only for the long functions of the two largest
# crates, which are then optimised for size.
select_functions() {
    awk -v RS= -v 'ORS=\n\n' 'NR == 1 || /Counter Values:.*[0-9][0-9][0-9][0-9]/ || /fleet_(control|model).*Counters:\n[0-9][0-9]/'
}
