# shellcheck shell=bash
# `./dev check`: compiles and runs only the tests that an edit concerns.

check() {
    [ $# -le 1 ] || die "./dev check takes one filter, a part of the name of a test"
    FILTER=${1:-}
    [[ $FILTER =~ ^[A-Za-z0-9_:]*$ ]] || die "'$FILTER' is not a part of the name of a test, such as rollback::a_rollback"
    if [ -n "$FILTER" ]; then
        mapfile -t TEST_PROGRAMS < <(programs_named "$FILTER")
        [ ${#TEST_PROGRAMS[@]} -gt 0 ] || die "no test or module has '$FILTER' in its name"
    else
        mapfile -t TEST_PROGRAMS < <(programs_of_changes)
    fi
    rm -rf -- "$REPORTS"
    begin_tests
    stages "${PREPARE[@]}" "installing the test runner" ensure_nextest "compiling and testing" run_selected
    summary
}

run_selected() {
    local program libraries=() tests=() filter=()
    for program in "${TEST_PROGRAMS[@]}"; do
        case "$program" in
            lib:*) libraries+=(--package "${program#lib:}") ;;
            test:*) tests+=(--test "${program#test:}") ;;
        esac
    done
    if [ -n "$FILTER" ]; then
        filter=(-E "test($FILTER)")
    else
        ensure_rust_lints
        step "format" cargo fmt --all -- --check || true
    fi
    # cargo resolves the features of dependencies per selection of packages. fleetd has no library, and enables them all.
    [ ${#libraries[@]} -eq 0 ] || nextest "unit tests" --package fleetd "${libraries[@]}" --lib "${filter[@]}"
    if [[ " ${tests[*]} " == *" scenarios "* ]]; then step "compiling fleet" build_binaries || return 0; fi
    [ ${#tests[@]} -eq 0 ] || nextest "test programs" --workspace "${tests[@]}" "${filter[@]}"
    grep -q '^count [1-9]\|^failed\|^skipped' "$RESULTS" || fail "tests" "none has '$FILTER' in its name"
}

# Prints the test programs that have a module or function for each part of a name.
programs_named() {
    local part parts
    read -ra parts <<<"${1//::/ }"
    for part in "${parts[@]}"; do
        git grep --untracked -lE "\b(mod|fn) \w*$part" -- '*.rs' | programs_of_files
    done | sort | uniq -c | awk -v parts="${#parts[@]}" '$1 == parts { print $2 }'
}

# Prints the test programs of the crates with uncommitted changes, or else of those that the last commit has changed.
programs_of_changes() {
    local base=HEAD crate
    [ -n "$(git status --porcelain)" ] || base=HEAD~
    { git diff --name-only "$base" && git ls-files --others --exclude-standard; } | crates_of_files | while read -r crate; do
        git ls-files --cached --others --exclude-standard "$crate/src/lib.rs" ":(glob)$crate/tests/**/*.rs"
    done | cat - <(echo cluster-tests/tests/tidy/main.rs) | programs_of_files | grep -vx test:scenarios
}

crates_of_files() {
    local file
    while read -r file; do crate_of "$file"; done | sort -u
}

crate_of() {
    local directory=$1
    while [[ $directory == */* ]]; do
        directory=${directory%/*}
        [ ! -e "$directory/Cargo.toml" ] || { echo "$directory" && return; }
    done
}

# Turns paths into lines of `lib:PACKAGE` and `test:NAME`.
programs_of_files() {
    local file crate name
    while read -r file; do
        crate=$(crate_of "$file")
        name=${file#"$crate"/tests/} && name=${name%%[/.]*}
        if [[ $file != "$crate"/tests/* ]]; then
            [ ! -e "$crate/src/lib.rs" ] || sed -n '0,/^name = /s/^name = "\(.*\)"$/lib:\1/p' "$crate/Cargo.toml"
        elif [ -e "$crate/tests/main.rs" ]; then
            echo "test:${crate##*/}"
        elif [ -e "$crate/tests/$name.rs" ] || [ -e "$crate/tests/$name/main.rs" ]; then
            echo "test:$name"
        fi
    done | sort -u
}
