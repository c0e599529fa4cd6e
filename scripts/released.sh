# shellcheck shell=bash
# Builds the programs of the last release, for the tests that upgrade a running cluster (docs/formats.md).

# shellcheck disable=SC2034 # tests.sh uses the version
readonly LAST_RELEASE=0.5.0 LAST_RELEASE_COMMIT=c3c09269ba5f231e8bf49c6202fb13d65038070a

# ensure_release NAME PROGRAM...: builds into $CACHE/released/NAME. NAME is the version, or VERSION-release for a release build.
ensure_release() {
    ! (cd "$CACHE/released/$1" && ls "${@:2}") >/dev/null 2>&1 || return 0
    if ! git cat-file -e "$LAST_RELEASE_COMMIT" 2>/dev/null; then
        skip "build of fleet $1" "this clone does not have commit $LAST_RELEASE_COMMIT"
        return 1
    fi
    step "build of fleet $1 (once)" compile_release_of "$LAST_RELEASE_COMMIT" "$@"
}

# Uses today's profiles and, except for a release build, a copy of the compiled dependencies, which saves most of the
# time. In the shared target directory, the build would replace the current programs.
compile_release_of() (
    local directory="$CACHE/released/$2" manifest=$PWD/Cargo.toml programs=("${@:3}") profile=dev output=debug
    use_rocksdb build-rocksdb || exit # as in the packages
    rm -rf -- "$directory" && mkdir -p "$directory/source/target" || exit
    git archive "$1" | tar -x -C "$directory/source" && cd "$directory/source" || exit
    if [[ $2 == *-release ]]; then
        profile=release output=release
    else
        env --chdir="$CARGO_TARGET_DIR" find debug/{.fingerprint,build,deps} -mindepth 1 -maxdepth 1 \
            ! -name 'fleet*' ! -name 'libfleet*' \( -type d -o -name '*.*' \) -exec cp -a --parents -t "$PWD/target" {} +
    fi
    sed -i '/^\[profile\./,$d' Cargo.toml && sed -n '/^\[profile\./,$p' "$manifest" >>Cargo.toml
    rm -f rust-toolchain.toml # rustup would download a compiler
    unset FLEET_BUILD_VERSION
    CARGO_INCREMENTAL=0 quiet_cargo build --locked --profile "$profile" --target-dir target --workspace "${programs[@]/#/--bin=}" &&
        mv "${programs[@]/#/target/$output/}" "$directory/" && rm -rf -- "$directory/source"
)
