# shellcheck shell=bash
# Provides the library of RocksDB, which all profiles and clones share (docs/adr/0003-one-cargo-profile.md).

readonly CARGO_CONFIG=.cargo/config.toml CARGO_CONFIG_HEADER="# Written by ./dev, so that cargo and rust-analyzer do not compile RocksDB."

ensure_rocksdb() {
    if ! use_rocksdb fetch-rocksdb; then
        [ -e "$(rocksdb_dir build-rocksdb)/librocksdb.a" ] ||
            say "compiling RocksDB once, for about 7 minutes; a prebuilt one needs micromamba and conda-forge" >&2
        use_rocksdb build-rocksdb
    fi
    configure_cargo
}

# use_rocksdb SCRIPT: makes cargo link the library that this script makes.
use_rocksdb() {
    ROCKSDB_LIB_DIR=$(rocksdb_dir "$1") || return
    export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
    [ -e "$ROCKSDB_LIB_DIR/librocksdb.a" ] || "scripts/$1" "$(rocksdb_source)" "$ROCKSDB_LIB_DIR" >>"$LOG_DIR/progress"
}

# The directory depends on everything that affects the library.
rocksdb_dir() {
    local source
    source=$(rocksdb_source) || return
    echo "$CACHE/rocksdb/$({ "${CXX:-c++}" --version && uname -m && cat "$source/Cargo.toml" "scripts/$1"; } | sha256sum | cut -c -12)"
}

rocksdb_source() {
    quiet_cargo metadata --locked --format-version 1 --filter-platform "$(rustc --print host-tuple)" |
        grep -oP '[^"]*/librocksdb-sys-[^"/]*(?=/Cargo.toml")'
}

# The variables of this script take precedence over the file.
configure_cargo() {
    local variables
    variables=$(printf '%s = "%s"\n' ROCKSDB_LIB_DIR "$ROCKSDB_LIB_DIR" ROCKSDB_STATIC 1 FLEET_CACHE_DIR "$CACHE")
    if grep -qsF "$ROCKSDB_LIB_DIR" $CARGO_CONFIG; then
        return
    elif [ -e $CARGO_CONFIG ] && ! owns_cargo_config; then
        say "$CARGO_CONFIG is your own; so that cargo does not compile RocksDB, put this under [env]:"$'\n'"$variables" >&2
    else
        mkdir -p .cargo && printf '%s\n' "$CARGO_CONFIG_HEADER" "[env]" "$variables" >$CARGO_CONFIG
    fi
}

owns_cargo_config() { grep -qsxF "$CARGO_CONFIG_HEADER" $CARGO_CONFIG && [ "$(wc -l <$CARGO_CONFIG)" -eq 5 ]; }
