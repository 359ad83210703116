# shellcheck shell=bash
# Installs PostgreSQL from conda-forge and runs a server for one run of ./test. Needs no root.
# Sourced by servers.sh.

postgres_version=17.10
postgres_root=${cache:?}/postgresql-$postgres_version
# PostgreSQL refuses to run as root, and the user `nobody` cannot read root's home directory.
if [ "$(id -u)" = 0 ]; then postgres_root=${ACEMQ_CACHE:-/var/cache/acemq}/postgresql-$postgres_version; fi
postgres_home=

unprivileged() { if [ "$(id -u)" = 0 ]; then as_user nobody "$@"; else "$@"; fi; }

postgres_is_installed() { [ -x "$postgres_root/bin/postgres" ] && [ ! -e "$postgres_root.partial" ]; }

install_postgres() {
    mkdir -p "$(dirname "$postgres_root")"
    (
        # Another run may be installing it.
        flock 9
        ! postgres_is_installed || exit 0
        say postgres "installing $postgres_version from conda-forge into $postgres_root"
        umask 022
        conda_install "$postgres_root" "postgresql==$postgres_version"
    ) 9>"$postgres_root.lock"
}

# Creates the user and the database acemq_test, given a superuser's psql command.
create_test_database() {
    local psql=("$@" -qAt -v ON_ERROR_STOP=1 -c)
    [ -n "$("${psql[@]}" "SELECT 1 FROM pg_roles WHERE rolname = 'acemq_test'")" ] ||
        quietly "${psql[@]}" 'CREATE ROLE acemq_test'
    # The password acemq_test, hashed once. The default 4,096 iterations slow down every connection
    # of a debug build.
    local hash='SCRAM-SHA-256$1:YWNlbXFfdGVzdA==$u+WzCldvUHItf5/WeSdRMvTbN6sOq+dNwR9C0qPQ004='
    hash+=':rAUizFTXb1Ua2fn0MGspxj2yHH2pjPVXoelztLW/Rfc='
    quietly "${psql[@]}" "ALTER ROLE acemq_test LOGIN CREATEDB PASSWORD '$hash'"
    [ -n "$("${psql[@]}" "SELECT 1 FROM pg_database WHERE datname = 'acemq_test'")" ] ||
        quietly "${psql[@]}" 'CREATE DATABASE acemq_test OWNER acemq_test'
}

free_port() { python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])'; }

# Starts an empty server on a free port, and sets `postgres_port`.
start_own_postgres() {
    local programs=$postgres_root/bin
    install_postgres
    postgres_port=$(free_port)
    say postgres "starting on port $postgres_port"
    postgres_home=$(unprivileged mktemp -d /tmp/acemq-postgres.XXXXXX)
    quietly unprivileged "$programs/initdb" --no-sync --encoding=UTF8 --locale=C --username=postgres \
        --pgdata="$postgres_home/data"
    # The superuser logs in through the socket in this private directory. The tests need no password,
    # because DROP DATABASE waits a minute for any login that a cancelled call has left unfinished.
    printf '%s\n' 'local all postgres trust' 'host all acemq_test 127.0.0.1/32 trust' >"$postgres_home/data/pg_hba.conf"
    # The data need not survive the machine.
    quietly unprivileged "$programs/pg_ctl" start --pgdata="$postgres_home/data" --log="$postgres_home/log" \
        --options="-h 127.0.0.1 -p $postgres_port -k $postgres_home -c fsync=off"
    create_test_database "$programs/psql" -X -h "$postgres_home" -p "$postgres_port" -U postgres -d postgres
}

stop_own_postgres() {
    [ -n "$postgres_home" ] || return 0
    # It fails if the server never started.
    unprivileged "$postgres_root/bin/pg_ctl" stop --mode=immediate --pgdata="$postgres_home/data" >/dev/null 2>&1 || true
    rm -r "$postgres_home"
}
