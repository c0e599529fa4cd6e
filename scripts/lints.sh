# shellcheck shell=bash
# `./dev lint`.

lint() {
    stages "${PREPARE[@]}" "installing lint tools" ensure_lint_tools "quick lints" quick_lints "slow lints" slow_lints
    summary
}

quick_lints() {
    step "format" cargo fmt --all -- --check || true
    step_with "shellcheck" shellcheck --external-sources dev scripts/*.sh scripts/*-rocksdb scripts/package \
        scripts/rustc-for-* contrib/*.sh contrib/debian/fleetd.p* .ci/run cluster-tests/base-images cluster-tests/*/*.sh \
        cluster-tests/compat/v*/*.sh cluster-tests/frameworks/*/*.sh examples/api/*.sh model/src/data/resource/engine/*.sh \
        client/src/hosts/remote.sh node/builder/src/build/buildah/runtime.sh node/dashboard/tools/*.sh
    step_with "pages: types, lints, format" npm --prefix node/dashboard run --silent --no-update-notifier check
    local typed=(scripts/*.py cluster-tests/compat/*.py cluster-tests/compat/v3/*.py cluster-tests/src/data_bench/app.py
        cluster-tests/tests/scenarios/moves/ledger.py cluster-tests/apps/visit.py cluster-tests/frameworks/visitors.py
        cluster-tests/fixtures/{api/openapi,busy/busy,cloudflare_api,diary/diary,diary/load,mail_server,pages/pages,peer,routes/server,versions/versions}.py)
    local orders=(examples/orders/*.py cluster-tests/tests/scenarios/pairs/*.py) # apart, because both have an api.py
    local format_4=(cluster-tests/compat/{fixture,v4/stored}.py) # and format 3 has a stored.py
    local month=(cluster-tests/month/*.py cluster-tests/month/apps/cms/*.py)
    if has_python_module pyflakes mypy; then
        step "pyflakes" /usr/bin/python3 -m pyflakes cluster-tests/{fixtures/compose,frameworks/django} \
            "${typed[@]}" "${orders[@]}" "${format_4[@]}" "${month[@]}" || true
        step "mypy" /usr/bin/python3 -m mypy --cache-dir=/dev/null "${typed[@]}" || true
        step "mypy: orders" /usr/bin/python3 -m mypy --cache-dir=/dev/null "${orders[@]}" || true
        step "mypy: format 4" /usr/bin/python3 -m mypy --cache-dir=/dev/null "${format_4[@]}" || true
        step "mypy: month" /usr/bin/python3 -m mypy --cache-dir=/dev/null --strict "${month[@]}" || true
    else
        skip "pyflakes and mypy" "they are not installed"
    fi
}

slow_lints() {
    # `--all-targets` omits the scenarios, because they are excluded from a plain `cargo test`.
    step "clippy" quiet_cargo clippy --workspace --all-targets -- -D warnings || true
    step "clippy: scenarios" quiet_cargo clippy --workspace --test scenarios -- -D warnings || true
    deny
}

# step_with NAME PROGRAM ARGUMENT...: a step that is skipped without its program.
step_with() {
    if command -v "$2" >/dev/null; then step "$@" || true; else skip "$1" "$2 is not installed"; fi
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
