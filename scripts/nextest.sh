# shellcheck shell=bash
# Installs cargo-nextest and runs the tests with it. Needs no root. Sourced by ./test, after servers.sh.
# The tiers are the profiles of .config/nextest.toml.

nextest_version=0.9.132
nextest_home=${cache:?}/cargo-nextest-$nextest_version
[ -e "$nextest_home.partial" ] || PATH=$nextest_home/bin:$PATH

# The command fails if nextest is absent, or older than .config/nextest.toml requires.
has_nextest() { cargo-nextest nextest show-config version >/dev/null 2>&1; }

print_nextest_plan() {
    [ "${tier:?}" = lints ] || has_nextest ||
        say "will install" "cargo-nextest $nextest_version from conda-forge into $cache"
}

prepare_nextest() {
    ! has_nextest || return 0
    say nextest "installing $nextest_version from conda-forge into $nextest_home"
    mkdir -p "$cache"
    (conda_install "$nextest_home" "cargo-nextest==$nextest_version") ||
        fail "cannot install nextest; run cargo install --locked cargo-nextest@$nextest_version"
    PATH=$nextest_home/bin:$PATH
}

# Every tier selects the same packages and features, so they share one build. Later calls use its
# metadata instead of cargo, whose lock the checks hold.
build_tests() {
    cargo-nextest nextest list --workspace --all-features --cargo-quiet \
        --list-type binaries-only --message-format json >"${scratch:?}/binaries.json"
}

nextest() { cargo-nextest nextest "$1" --binaries-metadata "$scratch/binaries.json" "${@:2}"; }

# Prints each test as "PACKAGE/TARGET::PATH FILTERSET". The target of unit tests is `unit`.
list_tests() {
    nextest list --profile all --message-format oneline | awk '{
        id = $1
        if (id !~ /::/ || id ~ /::bin\//) sub(/(::.*)?$/, "::unit", id)
        sub(/::/, "/", id)
        print id "::" $2, "binary_id(=" $1 ")&test(=" $2 ")"
    }'
}

# Runs a tier, or its tests whose ID contains a name: run_tests PROFILE TIMES [NAME…]
run_tests() {
    local options=(--profile "$1" --test-threads "$RUST_TEST_THREADS") name filter status=0
    if [ -n "$2" ] || [ $# -gt 2 ]; then options+=(--status-level pass); fi
    [ $# -eq 2 ] || list_tests >"$scratch/tests" || return
    for name in "${@:3}"; do
        [ "$name" != doctests ] || continue
        name=$name awk 'index($1, ENVIRON["name"]) { print $2 }' "$scratch/tests" >"$scratch/filters"
        [ -s "$scratch/filters" ] || fail "no test matches $name"
        while read -r filter; do options+=("-E$filter"); done <"$scratch/filters"
    done

    # A test without its server returns early, which nextest counts as a pass.
    local left_out=$scratch/left-out
    : >"$left_out"
    ACEMQ_TEST_EXAMPLES_BUILT=1 ACEMQ_TEST_LEFT_OUT=$left_out nextest run "${options[@]}" 2>&1 || status=$?
    if [ -s "$left_out" ]; then
        [ "$tier" = quick ] || sort -u "$left_out"
        echo "$(cut -d' ' -f3 "$left_out" | sort -u | grep -c .) of the passed tests lacked a server and did not run."
    fi
    return $status
}
