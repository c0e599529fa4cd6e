# shellcheck shell=bash
# Installs what `./dev` needs and the machine lacks.

ensure_build_tools() {
    local missing=()
    command -v git >/dev/null || missing+=(git)
    command -v cc >/dev/null && command -v c++ >/dev/null && command -v make >/dev/null || missing+=(build-essential)
    command -v clang >/dev/null || missing+=(clang)
    have_libclang || missing+=(libclang-dev)
    command -v pkg-config >/dev/null || missing+=(pkg-config)
    command -v ip >/dev/null || [ -x /usr/sbin/ip ] || missing+=(iproute2)
    [ -e /etc/ssl/certs/ca-certificates.crt ] || missing+=(ca-certificates)
    command -v python3 >/dev/null || missing+=(python3)
    [ ${#missing[@]} -eq 0 ] || can_install || die "root is needed once, to run: apt-get install ${missing[*]}"
    install_packages ${missing[@]+"${missing[@]}"}
    ensure_rust
}

# bindgen, which generates RocksDB's bindings, loads libclang at build time.
have_libclang() {
    [ -n "${LIBCLANG_PATH:-}" ] || compgen -G '/usr/lib/llvm-*/lib/libclang*.so*' >/dev/null ||
        compgen -G '/usr/lib/*/libclang*.so*' >/dev/null
}

ensure_demo_tools() {
    ensure_python
    ensure_container_tools
    ensure_postgres
}

ensure_quick_test_tools() {
    ensure_demo_tools
    ensure_nextest
    ensure_network_tools
    ensure_test_tools
    ensure_program promtool promtool prometheus
}

ensure_all_test_tools() {
    ensure_quick_test_tools
    ensure_ingress_peers
    ensure_acme_server
    ensure_name_servers
    ensure_conda_program docker-compose docker-compose ||
        skip "comparison with docker-compose" "micromamba could not install it"
    ensure_s3_servers
    ensure_redis
    ensure_identity_provider
    ensure_browser
    ensure_api_client_tools
}

ensure_nextest() {
    local version
    version=$(cargo nextest --version 2>/dev/null | awk 'NR == 1 { print $2 }') || true
    is_at_least "$NEXTEST_VERSION" "$version" && return
    if command -v micromamba >/dev/null && ensure_conda_program cargo-nextest cargo-nextest ">=$NEXTEST_VERSION"; then
        mkdir -p "$CACHE/tools/bin" && ln -sf ../cargo-nextest/bin/cargo-nextest "$CACHE/tools/bin/"
    else
        install_crate cargo-nextest "$NEXTEST_VERSION"
    fi
}

# is_at_least FLOOR VERSION
is_at_least() { [ -n "$2" ] && printf '%s\n' "$1" "$2" | sort --version-sort --check=quiet; }

has_python_module() { /usr/bin/python3 -c "import $(IFS=, && echo "$*")" 2>/dev/null; }

ensure_lint_tools() {
    local missing=()
    command -v shellcheck >/dev/null || missing+=(shellcheck)
    has_python_module pyflakes || missing+=(python3-pyflakes)
    has_python_module mypy || missing+=(python3-mypy)
    has_python_module aiosmtpd || missing+=(python3-aiosmtpd) # mypy reads its types
    install_packages ${missing[@]+"${missing[@]}"}
    ensure_page_tools
    ensure_rust_lints
}

# Only the checks and tests of the dashboard use Node.
ensure_page_tools() {
    local pages=node/dashboard
    command -v npm >/dev/null || install_packages npm
    command -v npm >/dev/null || return 0
    cmp -s $pages/package-lock.json $pages/node_modules/.installed && return
    npm --prefix $pages ci --ignore-scripts --no-audit --no-fund --no-update-notifier --loglevel=error
    cp $pages/package-lock.json $pages/node_modules/.installed
}

ensure_browser() {
    ensure_page_tools
    [ -x /usr/bin/chromium ] || install_packages chromium
}

# The sample app and one test need the system's Python: frontends cannot read home directories.
ensure_python() {
    has_python_module venv ensurepip && return
    install_packages python3 python3-venv
}

# Some scenarios run each node in a network namespace to create partitions.
ensure_network_tools() {
    command -v ip >/dev/null && command -v nsenter >/dev/null && return
    install_packages iproute2 util-linux
}

# For the clock scenarios, the compatibility checks and the check of the systemd unit.
ensure_test_tools() {
    local program missing=()
    for program in curl patchelf zstd; do
        command -v "$program" >/dev/null || missing+=("$program")
    done
    command -v systemd-analyze >/dev/null || missing+=(systemd)
    command -v sftp >/dev/null || missing+=(openssh-client)
    has_python_module google.protobuf || missing+=(python3-protobuf)
    has_python_module aiosmtpd || missing+=(python3-aiosmtpd)
    command -v openssl >/dev/null || missing+=(openssl)
    command -v vi >/dev/null || missing+=(vim-tiny)
    command -v top >/dev/null || missing+=(procps)
    install_packages ${missing[@]+"${missing[@]}"}
}

# The load balancers, gRPC libraries and app server that the ingress is tested with (docs/testing.md).
ensure_ingress_peers() {
    local missing=()
    command -v gunicorn >/dev/null || missing+=(gunicorn)
    command -v h2load >/dev/null || missing+=(nghttp2-client)
    command -v go >/dev/null || missing+=(golang-go)
    [ -d /usr/share/gocode/src/google.golang.org/grpc ] || missing+=(golang-google-grpc-dev)
    command -v javac >/dev/null || missing+=(default-jdk-headless)
    [ -e /usr/share/java/grpc-netty.jar ] || missing+=(libgrpc-java)
    [ -e /usr/share/java/netty-codec-http2.jar ] || missing+=(libnetty-java)
    [ -e /usr/share/java/perfmark-api.jar ] || missing+=(libperfmark-java)
    install_packages ${missing[@]+"${missing[@]}"}
    ensure_proxies
}

ensure_proxies() {
    ensure_program nginx nginx
    ensure_program haproxy haproxy
}

ensure_valgrind() { command -v valgrind >/dev/null || install_packages valgrind; }

# For the scenarios of DNS.
ensure_name_servers() {
    is_packaged knot || return 0
    ensure_program knotd knot
    ensure_program knotc knot
    ensure_program unbound unbound
}

ensure_app_servers() {
    command -v gunicorn >/dev/null || install_packages gunicorn
    command -v node >/dev/null || install_packages nodejs
    php-fpm -v >/dev/null 2>&1 && return
    is_packaged php-fpm || die "apt does not know the package php-fpm"
    local version
    version=$(LC_ALL=C apt-cache depends php-fpm | grep -oP 'Depends: php\K[0-9.]+')
    ensure_program "php-fpm$version" "php$version-fpm"
    ln -sf "$(command -v "php-fpm$version")" "$CACHE/tools/bin/php-fpm"
}

# For cluster-tests/frameworks, which fetches the frameworks itself. MariaDB's core packages have no service.
ensure_framework_tools() {
    local missing=()
    command -v npm >/dev/null || missing+=(npm)
    has_python_module pip || missing+=(python3-pip)
    php --ri mysqli >/dev/null 2>&1 || missing+=(php-cli php-mysql)
    [ -x /usr/sbin/mariadbd ] || missing+=(mariadb-server-core)
    command -v mariadb >/dev/null || missing+=(mariadb-client-core)
    install_packages ${missing[@]+"${missing[@]}"}
    refresh_package_lists # WordPress is downloaded with apt
}

install_libraries_of() {
    local libraries
    mapfile -t libraries < <(LC_ALL=C apt-cache depends "$@" | awk '$1 == "Depends:" && $2 ~ /^lib/ { print $2 }')
    install_packages "${libraries[@]}"
}

# The ACME scenarios order certificates from pebble. They are skipped without it.
ensure_acme_server() {
    command -v pebble >/dev/null && command -v pebble-challtestsrv >/dev/null && return
    is_packaged pebble || return 0
    install_packages pebble || say "pebble could not be installed: the ACME scenarios are skipped"
}

# Off-site backups are tested with two S3 servers, and read with age. Debian 12's rclone has no S3 server.
ensure_s3_servers() {
    command -v age >/dev/null || install_packages age
    if ! command -v micromamba >/dev/null; then
        [ -x "$CACHE/tools/rclone/bin/rclone" ] ||
            skip "tests of off-site backups" "install micromamba, which fetches their S3 servers from conda-forge"
        return 0
    fi
    ensure_conda_program rclone rclone || skip "tests of off-site backups" "rclone could not be installed"
    [ -z "${FLEET_LONG:-}" ] || ensure_conda_program weed seaweedfs ||
        skip "test with SeaweedFS" "it could not be installed"
}

ensure_identity_provider() {
    ensure_conda_program gitea gitea || skip "test of sign-in with Gitea" "micromamba could not install it"
}

# ensure_conda_program PROGRAM PACKAGE [CONDITION OF ITS VERSION]
ensure_conda_program() {
    [ -x "$CACHE/tools/$2/bin/$1" ] ||
        micromamba create --yes --quiet --prefix "$CACHE/tools/$2" --override-channels --channel conda-forge "$2${3:-}"
}

# For the Go example of docs/reference/api.md.
ensure_api_client_tools() {
    local program missing=()
    command -v go >/dev/null || missing+=(golang-go)
    command -v protoc >/dev/null || missing+=(protobuf-compiler)
    [ -d /usr/share/gocode/src/google.golang.org/grpc ] || missing+=(golang-google-grpc-dev)
    # apt would choose version 1.3, which cannot compile the generated code.
    [ -d /usr/share/gocode/src/google.golang.org/protobuf ] || missing+=(golang-github-golang-protobuf-1-5-dev)
    for program in protoc-gen-go protoc-gen-go-grpc; do
        command -v "$program" >/dev/null || missing+=("$program")
    done
    install_packages ${missing[@]+"${missing[@]}"}
}

# Containers need root. For other users their tests are skipped, so nothing is installed.
ensure_container_tools() {
    is_root || return 0
    local program missing=()
    for program in buildah catatonit iptables runc skopeo; do
        command -v "$program" >/dev/null || missing+=("$program")
    done
    command -v nft >/dev/null || missing+=(nftables)
    [ -x /sbin/resize2fs ] || missing+=(e2fsprogs)
    [ -x /sbin/losetup ] || missing+=(mount)
    # ldd fails on a static program.
    if ! program=$(command -v busybox) || ldd "$program" >/dev/null 2>&1; then missing+=(busybox-static); fi
    install_packages ${missing[@]+"${missing[@]}"}
    ensure_program docker-registry docker-registry
}

# Dockerfiles must give the same image with the distribution's buildah and with a current one.
ensure_current_buildah() {
    [ -x "$CACHE/tools/buildah/lib/podman/netavark" ] ||
        micromamba create --yes --quiet --prefix "$CACHE/tools/buildah" --override-channels --channel conda-forge \
            buildah netavark
}

# Some scenarios run a database from the machine's packages, or use their psql. The stored nodes in
# cluster-tests/compat need version 15. All need root.
ensure_postgres() {
    is_root || return 0
    local missing=()
    if [ ! -x /usr/lib/postgresql/15/bin/postgres ] && is_packaged postgresql-15; then
        missing+=(postgresql-15)
    elif ! compgen -G '/usr/lib/postgresql/*/bin/postgres' >/dev/null; then
        missing+=(postgresql)
    fi
    compgen -G '/usr/lib/*/libnss_wrapper.so' >/dev/null || missing+=(libnss-wrapper)
    install_packages ${missing[@]+"${missing[@]}"} || say "the tests with PostgreSQL will fail without: ${missing[*]}"
}

# For the stored nodes in cluster-tests/compat. The package redis-server would start a server, and adds only this link.
ensure_redis() {
    is_root && [ ! -x /usr/bin/redis-server ] || return 0
    install_packages redis-tools
    [ ! -x /usr/bin/redis-check-rdb ] || ln -sf redis-check-rdb /usr/bin/redis-server
}

# Its service does not start without a configuration file.
ensure_patroni() {
    is_root || return 0
    ensure_postgres
    command -v patroni >/dev/null || install_packages patroni python3-etcd
}

# The user postgres runs it, and cannot read $CACHE. The package starts no service.
ensure_pgbackrest() {
    is_root || return 0
    ensure_postgres
    [ -x /usr/bin/pgbackrest ] || install_packages pgbackrest
}

# The scenario `tutorial` makes the packages and installs them in new Debian systems. It needs root.
ensure_tutorial_tools() {
    is_root || return 0
    hash debootstrap dh lowdown mkfs.ext4 openssl 2>/dev/null ||
        install_packages debhelper debootstrap e2fsprogs lowdown openssl
}

# ensure_program PROGRAM PACKAGE...: uses the first package that this release of Debian has. Installing it would start
# a server, so only the program is extracted. The cache may outlive the machine, and so the program its libraries.
ensure_program() {
    command -v "$1" >/dev/null || extract_program "$@"
    [[ $(ldd "$(command -v "$1")" 2>/dev/null) != *"=> not found"* ]] || install_libraries_of "${@:2}"
}

extract_program() {
    local work package
    for package in "${@:2}" ""; do
        [ -n "$package" ] || { skip "installing $1" "apt does not know the package $2" && return; }
        ! is_packaged "$package" || break
    done
    say "installing $1 into $CACHE/tools (once)"
    mkdir -p "$CACHE/tools/bin"
    work=$(mktemp -d "$CACHE/tools/$1.XXXXXX")
    (cd "$work" && apt-get download -qq -o APT::Sandbox::User=root "$package")
    dpkg-deb --extract "$work"/*.deb "$work"
    mv "$work"/usr/*bin/"$1" "$CACHE/tools/bin/"
    rm -rf -- "$work"
}

# Any supported compiler will do, so one is downloaded only if the machine has none.
ensure_rust() {
    rust_is_new_enough && return
    if ! command -v rustup >/dev/null && can_install && is_packaged rustup; then install_packages rustup; fi
    if command -v rustup >/dev/null; then
        local installed
        for installed in $(rustup toolchain list | awk '/^(stable|[0-9])/ { print $1 }'); do
            if RUSTUP_TOOLCHAIN=$installed rust_is_new_enough; then export RUSTUP_TOOLCHAIN=$installed && return; fi
        done
        rustup toolchain install "$RUST_PINNED" --profile minimal
        export RUSTUP_TOOLCHAIN=$RUST_PINNED
    elif can_install && is_packaged cargo-web; then
        # Debian stable keeps a current toolchain under this name, for building browsers.
        install_packages cargo-web rustc-web rustfmt-web rust-web-clippy
    fi
    rust_is_new_enough ||
        die "Rust $RUST_FLOOR or newer is needed; install it with rustup (see the Rust project's site), then run this again"
}

ensure_rust_lints() {
    { cargo fmt --version && cargo clippy --version; } >/dev/null 2>&1 || rustup component add rustfmt clippy ||
        die "install rustfmt and clippy for your compiler, then run this again"
}

prefer_pinned_rust() {
    if [[ $(rustup toolchain list 2>/dev/null) == *"$RUST_PINNED-"* ]]; then export RUSTUP_TOOLCHAIN=${RUSTUP_TOOLCHAIN:-$RUST_PINNED}; fi
}

# A standard library works only with the compiler that built it, so this is a second toolchain.
ensure_rust_for_macos() {
    [ -d "$RUST_FOR_MACOS/lib/rustlib/$MACOS" ] ||
        micromamba create --yes --quiet --no-deps --prefix "$RUST_FOR_MACOS" --override-channels --channel conda-forge \
            {rust,"rust-std-$(uname -m)-unknown-linux-gnu","rust-std-$MACOS"}"=$MACOS_RUST_VERSION"
}

rust_is_new_enough() {
    local version
    version=$(rustc --version 2>/dev/null | awk '{ print $2 }') || return 1
    command -v cargo >/dev/null && is_at_least "$RUST_FLOOR" "$version"
}

ensure_cargo_deny() {
    [ "$(cargo deny --version 2>/dev/null)" = "cargo-deny $DENY_VERSION" ] || install_crate cargo-deny "$DENY_VERSION"
}

ensure_packaging_tools() {
    local missing=()
    command -v dh >/dev/null || missing+=(debhelper)
    command -v lowdown >/dev/null || missing+=(lowdown)
    [ -x /usr/bin/python3 ] || missing+=(python3)
    install_packages ${missing[@]+"${missing[@]}"}
}

ensure_package_test_tools() {
    ensure_tutorial_tools
    hash lintian systemd-nspawn 2>/dev/null || install_packages lintian systemd-container
}

ensure_emulator() { command -v qemu-system-x86_64 >/dev/null || install_packages qemu-system-x86; }

# install_crate NAME VERSION: without optimisation, because compiling takes longer than any use of it.
install_crate() {
    say "installing $1 into $CACHE/tools (once)"
    CARGO_TARGET_DIR="$CACHE/tools/target" CARGO_PROFILE_DEV_DEBUG=false \
        quiet_cargo install --debug --locked --root "$CACHE/tools" --version "$2" "$1" || return 1
    rm -rf -- "$CACHE/tools/target"
}

is_packaged() {
    command -v apt-cache >/dev/null || return 1
    refresh_package_lists
    [[ "$(LC_ALL=C apt-cache policy "$1" 2>/dev/null)" == *"Candidate: "[0-9]* ]]
}

# Without root, the tests that need these packages are skipped.
install_packages() {
    [ $# -gt 0 ] || return 0
    if ! can_install; then
        skip "installing $*" "it needs root and apt-get"
        return
    fi
    refresh_package_lists
    say "installing $*"
    # A new machine often runs its own updates.
    as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends -o DPkg::Lock::Timeout=600 \
        "$@" </dev/null >/dev/null
}

LISTS_ARE_FRESH=no
refresh_package_lists() {
    [ "$LISTS_ARE_FRESH" = no ] && can_install || return 0
    as_root apt-get update -qq </dev/null
    LISTS_ARE_FRESH=yes
}

# sudo asks for a password only on a terminal, and is not tried again after a refusal.
CAN_INSTALL=
can_install() {
    if [ -z "$CAN_INSTALL" ]; then
        CAN_INSTALL=no
        if command -v apt-get >/dev/null && as_root true 2>/dev/null; then CAN_INSTALL=yes; fi
    fi
    [ "$CAN_INSTALL" = yes ]
}

is_root() { [ "$(id -u)" -eq 0 ]; }

as_root() {
    if is_root; then "$@"; else sudo "$@"; fi
}
