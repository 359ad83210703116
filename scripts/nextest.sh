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

# ./test builds only the library and the demo, with the features that it tests.
library=(--package=acemq --package=acemq-sql --package=order-flow --features=order-flow/postgres)
library_targets='acemq/unit --lib
acemq/behaviour --test=behaviour
acemq-sql/unit --lib
acemq-sql/stores --test=stores
order-flow/demo --test=demo'

tests_workspace() { [ "$tier" != default ]; }

# Includes the ignored tests, except those that write the records of a release or need the previous one.
every_test=(--include-ignored --skip released::print --skip generate:: --skip rollback::
    --skip round::second --skip saga_worker::)

# Prints cargo's flags for the targets of this tier, or for those that can contain a name.
# Without a flag, cargo builds the whole workspace with its examples.
target_flags() {
    local name
    if [ $# -eq 0 ]; then
        tests_workspace || cut -d' ' -f2 <<<"$library_targets"
    fi
    for name in "$@"; do
        python3 "${scripts:?}/test_targets.py" "$name" |
            if tests_workspace; then cat; else grep -xF "$library_targets" || true; fi | cut -d' ' -f2
    done
}

# Builds the tests of this tier, or those that can contain a name: build_tests [NAME…]
# Later calls use its metadata instead of cargo, whose lock the checks hold.
build_tests() {
    local selection=("${library[@]}") flags flag
    if tests_workspace; then selection=(--workspace --all-features); fi
    flags=$(target_flags "$@" | sort -u)
    [ -n "$flags" ] || [ $# -eq 0 ] || fail "no test matches $*"
    for flag in $flags; do selection+=("$flag"); done
    cargo-nextest nextest list "${selection[@]}" \
        --list-type binaries-only --message-format json >"${scratch:?}/binaries.json"
}

nextest() {
    cargo-nextest nextest "$1" --binaries-metadata "$scratch/binaries.json" "${@:2}" -- "${every_test[@]}"
}

# Prints each test of a profile as "PACKAGE/TARGET::PATH FILTERSET". The target of unit tests is `unit`.
list_tests() {
    nextest list --profile "$1" --message-format oneline | awk '{
        id = $1
        if (id !~ /::/ || id ~ /::bin\//) sub(/(::.*)?$/, "::unit", id)
        sub(/::/, "/", id)
        print id "::" $2, "binary_id(=" $1 ")&test(=" $2 ")"
    }'
}

# Prints the filtersets of the listed tests whose ID contains a name.
matching() { name=$1 awk 'index($1, ENVIRON["name"]) { print $2 }' "$scratch/tests"; }

# Whether the default tier has a test for each name. It builds the targets that can.
default_tier_has() {
    local name
    for name in "$@"; do
        [ "$name" != doctests ] && [ -n "$(target_flags "$name")" ] || return 1
    done
    step "Build" with_progress build_tests "$@"
    list_tests default >"$scratch/tests" || exit
    for name in "$@"; do [ -n "$(matching "$name")" ] || return 1; done
}

# Fails if ./test NAME would not build a test's target.
check_selection() { list_tests all | cut -d' ' -f1 | python3 "$scripts/test_targets.py" --check; }

# Runs a profile: run_profile PROFILE [OPTION…]
run_profile() {
    local run=(nextest run --test-threads "$RUST_TEST_THREADS" --profile "$@")
    if [ -n "${times?}" ]; then "${run[@]}" --status-level pass 2>&1; else with_progress "${run[@]}"; fi
}

# Runs a tier, or its tests whose ID contains a name: run_tests PROFILE [NAME…]
run_tests() {
    local filters=() name
    [ $# -eq 1 ] || list_tests "$1" >"$scratch/tests" || return
    for name in "${@:2}"; do
        matching "$name" >"$scratch/filters"
        [ -s "$scratch/filters" ] || fail "no test matches $name"
        mapfile -t -O ${#filters[@]} filters <"$scratch/filters"
    done
    times=$times${2:+yes} run_profile "$1" "${filters[@]/#/-E}"
}

# Runs the tests of this tier that ./test has too, or with --invert-match the others.
run_part() {
    local filters
    list_tests default >"$scratch/default" && list_tests "$tier" >"$scratch/tests" || return
    mapfile -t filters < <(grep "$@" -xFf "$scratch/default" "$scratch/tests" | cut -d' ' -f2)
    run_profile "$tier" "${filters[@]/#/-E}"
}

# They get only the servers of ./test, so that CI notices if one of them needs more.
run_default_part() { hide_other_servers && run_part; }

run_other_part() { run_part --invert-match; }

# Runs what cargo test --workspace would, so that a test fails if it needs a server and is not ignored.
run_without_servers() {
    local every_test=()
    unset "${!ACEMQ_TEST_@}"
    ACEMQ_TEST_NO_SERVERS=1 run_profile all
}

# Repeats the stores' suites, which are compiled only for MariaDB, on MySQL.
run_suites_on_mysql() {
    ACEMQ_TEST_MYSQL_AS_MARIADB=1 run_profile all -E 'binary(stores) & test(/::mariadb::(server|setup|suite)::/)'
}

# Repeats them with innodb_snapshot_isolation, which is MariaDB's default from 11.6.2.
run_suites_with_snapshot_isolation() {
    ACEMQ_TEST_SNAPSHOT_ISOLATION=1 run_profile all -E 'binary(stores) & test(/::mariadb::/)'
}
