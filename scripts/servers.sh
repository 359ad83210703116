# shellcheck shell=bash
# Finds, installs and starts the servers that the tests need. Sourced by ./test, ./bench and ./chaos.
#
# `start_own_servers` starts two servers that end with the run. `start_servers` uses a server that
# answers on its usual port, and what it starts from the distribution keeps running.
#
# For ./test --quick on macOS, bash 3.2 must be able to parse this file and those that it sources.

cache=${ACEMQ_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/acemq}
scripts=$(dirname "${BASH_SOURCE[0]}")
rabbitmq_current_root=$cache/rabbitmq-current
rabbitmq_port=${ACEMQ_TEST_RABBITMQ_PORT:-5672}
postgres_port=5432
mariadb_port=3306

# shellcheck source=scripts/debian.sh
source "$scripts/debian.sh"
# shellcheck source=scripts/mysql.sh
source "$scripts/mysql.sh"
# shellcheck source=scripts/node.sh
source "$scripts/node.sh"
# shellcheck source=scripts/postgres.sh
source "$scripts/postgres.sh"
# shellcheck source=scripts/promtool.sh
source "$scripts/promtool.sh"
# shellcheck source=scripts/python.sh
source "$scripts/python.sh"
# shellcheck source=scripts/rabbitmq4.sh
source "$scripts/rabbitmq4.sh"

heading() { printf '\n== %s\n' "$1"; }

say() { printf '%-12s %s\n' "$1" "$2"; }

fail() {
    echo "$1" >&2
    exit 1
}

# Fails with a list of what to install. Without `timeout`, running servers would look stopped.
require_gnu_tools() {
    local lacking='' tool
    ((BASH_VERSINFO[0] * 100 + BASH_VERSINFO[1] >= 404)) || lacking=', bash 4.4 or newer'
    mv --version >/dev/null 2>&1 || lacking+=', GNU mv'
    for tool in timeout flock setsid; do
        command -v "$tool" >/dev/null || lacking+=", $tool"
    done
    [ -z "$lacking" ] || fail "These tools are missing: ${lacking#, }.
On macOS, run brew install bash coreutils util-linux, and put bash, coreutils' libexec/gnubin and
util-linux's bin first on PATH. cargo test needs none of them."
}

as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }

as_user() {
    local user=$1
    shift
    (cd / && as_root su "$user" -s /bin/sh -c '"$0" "$@"' -- "$@")
}

# Whether packages can be installed here.
can_install() {
    command -v apt-get >/dev/null && { [ "$(id -u)" = 0 ] || sudo -n true 2>/dev/null; }
}

has_docker() { docker compose version >/dev/null 2>&1 && docker info >/dev/null 2>&1; }

install_packages() {
    say apt "installing $*"
    local apt=(as_root env DEBIAN_FRONTEND=noninteractive apt-get -q -o DPkg::Lock::Timeout=300)
    quietly "${apt[@]}" update
    quietly "${apt[@]}" install --yes --no-install-recommends "$@"
}

# Runs a command and shows its output only if it fails.
quietly() {
    local output
    output=$("$@" 2>&1) || {
        printf '%s\n' "$output" >&2
        fail "FAILED: $*"
    }
}

# Waits for a command to succeed: wait_for WHAT SECONDS COMMAND…
wait_for() {
    local what=$1 end=$((SECONDS + $2))
    shift 2
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $end ] || fail "$what does not answer"
        sleep 0.2
    done
}

# Prints the version of the broker on a port. Fails if none responds.
broker_version() {
    timeout 5 bash -c '
        exec 3<>"/dev/tcp/127.0.0.1/$0" && printf "AMQP\0\0\x09\x01" >&3 &&
            dd bs=4096 count=1 <&3' "$1" 2>/dev/null |
        tr -dc '[:print:]' | grep -o 'versionS[0-9][0-9.]*' | sed 's/versionS//'
}

postgres_url() { echo "postgres://acemq_test:acemq_test@127.0.0.1:$postgres_port/acemq_test"; }
mariadb_url() { echo "mysql://acemq_test:acemq_test@127.0.0.1:$mariadb_port/acemq_test"; }

broker_answers() { [ -n "$(broker_version "$1")" ]; }

port_is_open() { timeout 5 bash -c 'exec 3<>"/dev/tcp/127.0.0.1/$0"' "$1" 2>/dev/null; }

# Whether the test user can log in. Without a client, only the port is checked.
postgres_answers() {
    if command -v psql >/dev/null; then
        psql "$(postgres_url)" -qtc 'SELECT 1' >/dev/null 2>&1
    else
        port_is_open "$postgres_port"
    fi
}

mariadb_answers() {
    if command -v mariadb >/dev/null; then
        mariadb --no-defaults --protocol=tcp --host=127.0.0.1 --port=$mariadb_port \
            --user=acemq_test --password=acemq_test --execute='SELECT 1' acemq_test >/dev/null 2>&1
    else
        port_is_open $mariadb_port
    fi
}

# Starts RabbitMQ 4 and PostgreSQL, unless their variables are set. Tests use no other server, so
# the result does not depend on what the machine has installed.
start_own_servers() {
    if [ -z "${ACEMQ_TEST_POSTGRES_URL:-}" ]; then
        start_own_postgres
        ACEMQ_TEST_POSTGRES_URL=$(postgres_url)
    fi
    if [ -z "${ACEMQ_TEST_AMQP4_URL:-}" ]; then
        start_rabbitmq4
        share_lock
        ACEMQ_TEST_AMQP4_URL=amqp://guest:guest@127.0.0.1:$rabbitmq4_port
    fi
    # Most tests of RabbitMQ 3 run on any version. The tier leaves out the others by name.
    : "${ACEMQ_TEST_AMQP_URL:=$ACEMQ_TEST_AMQP4_URL}"
    export ACEMQ_TEST_AMQP_URL ACEMQ_TEST_AMQP4_URL ACEMQ_TEST_POSTGRES_URL
    hide_other_servers
}

# Makes a test fail if it needs more than the shared RabbitMQ and PostgreSQL.
hide_other_servers() {
    unset ACEMQ_TEST_{MARIADB_URL,MYSQL_URL,NODE_MODULES,PROMTOOL,PYTHON}
    export ACEMQ_TEST_NO_SERVERS=1
}

stop_servers() {
    stop_own_postgres
    stop_rabbitmq4
}

# Exports the variable of every server, after making sure that it answers.
start_shared_servers() {
    local missing name
    require_gnu_tools
    find_missing
    if can_install; then
        install_packages_for "${missing[@]}"
        # RabbitMQ 4 is last, so that no other daemon inherits its lock.
        for name in "${missing[@]}"; do "start_$name"; done
    elif [ ${#missing[@]} -gt 0 ] && has_docker; then
        say compose.yaml "starting ${missing[*]}"
        quietly docker compose --file "$scripts/compose.yaml" up --detach --wait "${missing[@]}"
    elif [ "${missing[*]}" = rabbitmq4 ]; then
        start_rabbitmq4
    fi
    find_missing
    [ ${#missing[@]} -eq 0 ] || explain_missing
    share_lock
    : "${ACEMQ_TEST_AMQP_URL:=amqp://guest:guest@127.0.0.1:$rabbitmq_port}"
    : "${ACEMQ_TEST_AMQP4_URL:=amqp://guest:guest@127.0.0.1:$rabbitmq4_port}"
    : "${ACEMQ_TEST_POSTGRES_URL:=$(postgres_url)}"
    : "${ACEMQ_TEST_MARIADB_URL:=$(mariadb_url)}"
    export ACEMQ_TEST_AMQP_URL ACEMQ_TEST_AMQP4_URL ACEMQ_TEST_POSTGRES_URL ACEMQ_TEST_MARIADB_URL
}

# Whether this is ./test --ci or --all. Only these run the checks.
runs_checks() { [[ ${tier:-} == ci || ${tier:-} == all ]]; }

# The same, plus the tools that only the tests need.
start_servers() {
    start_shared_servers
    prepare_python
    prepare_node
    prepare_mysql
    prepare_promtool
    if can_install; then install_packages_for pgbouncer h2 chromium faketime; fi
    if can_install; then install_nginx; fi
    prepare_chaos || say NOTE "the tests of clusters need root and network namespaces"
    if rabbitmq4_is_installed; then export ACEMQ_TEST_RABBITMQ4_ROOT=$rabbitmq4_root; fi
    print_servers
}

# Sets `missing` to the servers that are neither configured nor reachable.
find_missing() {
    missing=()
    if [ -z "${ACEMQ_TEST_AMQP_URL:-}" ] && ! broker_answers "$rabbitmq_port"; then
        missing+=(rabbitmq)
    fi
    if [ -z "${ACEMQ_TEST_POSTGRES_URL:-}" ] && ! postgres_answers; then
        missing+=(postgres)
    fi
    if [ -z "${ACEMQ_TEST_MARIADB_URL:-}" ] && ! mariadb_answers; then
        missing+=(mariadb)
    fi
    if [ -z "${ACEMQ_TEST_AMQP4_URL:-}" ] && ! broker_answers "$rabbitmq4_port"; then
        missing+=(rabbitmq4)
    fi
}

explain_missing() {
    fail "These servers are not running: ${missing[*]}.
On Debian or Ubuntu, run this command as root or with passwordless sudo, and it installs them.
Elsewhere, run docker compose --file scripts/compose.yaml up --detach --wait, or name
your own by ACEMQ_TEST_AMQP_URL, ACEMQ_TEST_AMQP4_URL, ACEMQ_TEST_POSTGRES_URL and
ACEMQ_TEST_MARIADB_URL. ./test without options starts its own servers."
}

in_namespaces() { unshare --net --pid --fork --mount-proc "$@" 2>/dev/null; }

# Installs the tools of a chaos run. Returns 1 if this user cannot create its namespaces.
prepare_chaos() {
    in_namespaces true || return 1
    [ -z "$(packages_for chaos)" ] || can_install || return 1
    install_packages_for chaos
    in_namespaces sh -c 'ip link add type bridge && ip link add type veth'
}

print_servers() {
    local name
    for name in AMQP AMQP4 POSTGRES MARIADB; do
        name=ACEMQ_TEST_${name}_URL
        # Without the credentials.
        say "${!name%%:*}" "$name at ${!name##*@}"
    done
    local version
    version=$(broker_version "$rabbitmq_port") || true
    if [ "$ACEMQ_TEST_AMQP_URL" = "amqp://guest:guest@127.0.0.1:$rabbitmq_port" ]; then
        case $version in 3.*) ;; *) say NOTE "the RabbitMQ here is $version: nothing runs on 3.x" ;; esac
    fi
}

print_rabbitmq4_plan() {
    rabbitmq4_is_installed ||
        say "will install" "RabbitMQ $rabbitmq4_version from conda-forge into $cache (330 MB)"
    say "will start" "RabbitMQ 4 on port $rabbitmq4_port, and stop it afterwards"
}

print_own_servers_plan() {
    [ -n "${ACEMQ_TEST_AMQP4_URL:-}" ] || print_rabbitmq4_plan
    [ -z "${ACEMQ_TEST_POSTGRES_URL:-}" ] || return 0
    postgres_is_installed ||
        say "will install" "PostgreSQL $postgres_version from conda-forge into $(dirname "$postgres_root") (160 MB)"
    say "will start" "PostgreSQL on a free port, and stop it afterwards"
}

# Prints what a tier of ./test will install, start and create. Changes nothing.
print_plan() {
    local tier=$1 missing=() needs=() packages name
    if [ "$tier" = default ]; then
        print_own_servers_plan
        return
    fi
    if [ "$tier" != lints ]; then
        find_missing
        needs=("${missing[@]}" pgbouncer h2 nginx chromium faketime)
        if python_is_missing || mysql_is_missing || ! has_node; then needs+=(python); fi
        if in_namespaces true; then needs+=(chaos); fi
    fi
    [ "$tier" = selected ] || needs+=(shellcheck python)
    [ "$tier" != all ] || needs+=(valgrind)
    packages=$(packages_for "${needs[@]}" | sort -u | paste -sd' ' -)
    if can_install && [ -n "$packages" ]; then say "will install" "with apt: $packages"; fi

    for name in "${missing[@]}"; do
        if ! can_install && has_docker; then
            say "will start" "$name from scripts/compose.yaml, and leave it running"
        elif [ "$name" = rabbitmq4 ]; then
            print_rabbitmq4_plan
        elif can_install; then
            say "will start" "the system's $name if it is stopped, and leave it running"
            [ "$name" = rabbitmq ] || say "will create" "the user and database acemq_test in $name"
        else
            say "cannot start" "$name without Docker, or apt and root"
        fi
    done
    if [ "$tier" != lints ] && python_is_missing; then
        say "will install" "the Python packages of scripts/python.txt into $cache"
    fi
    if [ "$tier" != lints ] && mysql_is_missing; then
        say "will install" "MySQL $mysql_version from conda-forge into $cache (250 MB)"
    fi
    if [ "$tier" != lints ] && promtool_is_missing && can_install; then
        say "will install" "promtool from the distribution into $cache, without a server"
    fi
    has_node || say "will install" "Node.js $node_version from conda-forge into $cache"
    if [ "$tier" != lints ] && amqplib_is_missing; then say "will install" "amqplib into $cache"; fi
    [ "$tier" = selected ] || say "will install" "ruff, eslint and typescript into $cache, if missing"
    runs_checks || return 0
    say "will install" "cargo-deny into $cache, if missing"
    say "will install" "the current RabbitMQ into $rabbitmq_current_root, if missing"
    say "will start" "the current RabbitMQ, and stop it afterwards"
}
