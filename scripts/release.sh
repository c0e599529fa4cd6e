# shellcheck shell=bash
# The release build, with profile-guided optimisation if FLEET_PGO is set (docs/adr/0003-one-cargo-profile.md).

release_dir() { echo "$CARGO_TARGET_DIR/${FLEET_PGO:+$(rustc --print host-tuple)/}release"; }

build_release() {
    if [ -z "${FLEET_PGO:-}" ]; then
        compile_release
        return
    fi
    # The names of functions depend on the compiler, the dependencies and their options.
    local profile
    profile="$CACHE/profiles/$({ rustc -vV && cat Cargo.toml Cargo.lock; } | sha256sum | cut -c -12)"
    [ -e "$profile" ] || train "$profile"
    compile_with "-Cprofile-use=$profile"
}

compile_release() { quiet_cargo build --locked --release --package fleetd --package fleet-client "$@"; }

# compile_with FLAGS ARGUMENT...: `--target` keeps the flags away from build scripts and macros. A mapped profile
# has no data about indirect calls, and cannot be read unless `-disable-vp` turns that off.
compile_with() { RUSTFLAGS="$1 -Cllvm-args=-disable-vp" compile_release --target "$(rustc --print host-tuple)" "${@:2}"; }

# train FILE: counts the branches that the benchmarks take.
train() {
    local llvm raw="$CACHE/profiles/raw"
    llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
    command -v "llvm-profdata-$llvm" >/dev/null || install_packages "llvm-$llvm"
    ensure_program etcd etcd-server
    # With `%c`, the counters are in a mapped file, and so survive the SIGKILL that ends a benchmark.
    compile_with "-Cprofile-generate=$raw/%c -Cllvm-args=-runtime-counter-relocation" --bin fleetd
    build_binaries
    rm -rf -- "$raw"
    mkdir -p "$raw" "$LOG_DIR/training"
    cp "$(release_dir)/fleetd" "$(bin_dir)/fleet" "$LOG_DIR/training/"
    echo "running benchmarks for the profile" >>"$LOG_DIR/progress"
    printf '%s\n' commits "scale 100" "ingress GET" "ingress h2" |
        FLEET_BIN_DIR="$LOG_DIR/training" xargs --max-procs 4 --max-lines=1 "$(bin_dir)/fleet-bench" >/dev/null
    # Without `--sparse`, code that no benchmark runs would count as cold and be optimised for size.
    "llvm-profdata-$llvm" merge --sparse --failure-mode=all --output "$1" "$raw"
    rm -rf -- "$raw"
}
