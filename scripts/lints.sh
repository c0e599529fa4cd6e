# shellcheck shell=bash
# `./dev lint`.

lint() {
    stages "${PREPARE[@]}" "installing lint tools" ensure_lint_tools "quick lints" quick_lints "slow lints" slow_lints
    summary
}

quick_lints() {
    local scripts modules
    mapfile -t scripts < <(tracked_files '(ba|da)?sh' '*.sh' '*.bash')
    # The templates of `fleet init` are not Python until they are filled in.
    mapfile -t modules < <(tracked_files 'python3?' '*.py' ':!node/package/src/init/templates')
    [[ ${#scripts[@]} -gt 0 && ${#modules[@]} -gt 0 ]] || die "the linters take their files from Git, which lists none"
    step "format" cargo fmt --all -- --check || true
    step_with "shellcheck" shellcheck --external-sources "${scripts[@]}"
    step_with "pages: types, lints, format" npm --prefix node/dashboard run --silent --no-update-notifier check
    if has_python_module pyflakes mypy; then
        step "pyflakes" /usr/bin/python3 -m pyflakes "${modules[@]}" || true
        step "mypy" check_types "${modules[@]}" || true
    else
        skip "pyflakes and mypy" "they are not installed"
    fi
}

# tracked_files INTERPRETER PATHSPEC...: lists the files that match a pathspec, or whose first line names the interpreter.
tracked_files() {
    local file
    {
        git ls-files -- "${@:2}"
        git grep -I --line-number --extended-regexp "^#!.*[/ ]$1( |$)" | awk -F : '$2 == 1 { print $1 }'
    } | sort --unique | while IFS= read -r file; do
        [ ! -e "$file" ] || echo "$file" # Git lists a deleted file until its removal is staged
    done
}

# check_types FILE...: runs mypy for each directory, because several have a module of the same name.
check_types() {
    local directory file arguments status=0
    while IFS= read -r directory; do
        arguments=(--config-file .config/mypy.ini --cache-dir "$LOG_DIR/mypy")
        [[ $directory != cluster-tests/month* ]] || arguments+=(--strict)
        for file; do [ "${file%/*}" != "$directory" ] || arguments+=("$file"); done
        /usr/bin/python3 -m mypy "${arguments[@]}" || status=1
    done < <(dirname -- "$@" | sort --unique)
    return "$status"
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
        step "$ADVISORIES" cargo deny --log-level error check advisories || true
    else
        skip "$ADVISORIES" "the advisory database is unreachable"
    fi
}
