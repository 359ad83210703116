# shellcheck shell=bash
# Starts the distribution's servers on Debian and Ubuntu, with or without systemd.
# Sourced by servers.sh.

# Prints the missing packages of the named servers and tools, one per line.
packages_for() {
    local name
    command -v cc >/dev/null || echo build-essential
    for name in "$@"; do
        case $name in
        rabbitmq) [ -x /usr/lib/rabbitmq/bin/rabbitmq-server ] || echo rabbitmq-server ;;
        rabbitmq4) rabbitmq4_is_installed || has_venv || echo python3-venv ;;
        postgres) command -v pg_ctlcluster >/dev/null || echo postgresql ;;
        mariadb) [ -x /usr/sbin/mariadbd ] || echo mariadb-server ;;
        pgbouncer) [ -x /usr/sbin/pgbouncer ] || echo pgbouncer ;;
        h2)
            [ -e /usr/share/java/h2.jar ] || echo libh2-java
            command -v java >/dev/null || echo default-jre-headless
            ;;
        nginx) [ -x /usr/sbin/nginx ] || echo nginx ;;
        python) has_venv || echo python3-venv ;;
        chromium)
            command -v chromium >/dev/null || echo chromium
            command -v chromedriver >/dev/null || echo chromium-driver
            ;;
        shellcheck | valgrind) command -v "$name" >/dev/null || echo "$name" ;;
        chaos)
            PATH=$PATH:/usr/sbin:/sbin command -v ip >/dev/null || echo iproute2
            packages_for faketime
            ;;
        faketime) compgen -G '/usr/lib/*/faketime/libfaketimeMT.so.1' >/dev/null || echo libfaketime ;;
        esac
    done
}

install_packages_for() {
    local packages
    mapfile -t packages < <(packages_for "$@")
    [ ${#packages[@]} -eq 0 ] || install_packages "${packages[@]}"
}

# The tests start their own nginx, so the web server that the package enables is turned off.
install_nginx() {
    [ ! -x /usr/sbin/nginx ] || return 0
    install_packages nginx
    quietly as_root invoke-rc.d nginx stop
    quietly as_root update-rc.d nginx disable
}

# Starts a daemon's unit where systemd runs; fails where it does not.
start_unit() { [ -d /run/systemd/system ] && as_root systemctl start "$1"; }

start_rabbitmq() {
    say rabbitmq "starting"
    if ! start_unit rabbitmq-server; then
        # A node is named after the host, which containers cannot always resolve.
        local node=()
        getent hosts "$(hostname -s)" >/dev/null || node=(RABBITMQ_NODENAME=rabbit@localhost)
        as_root env "${node[@]}" rabbitmq-server -detached >/dev/null 2>&1 || true
    fi
    wait_for RabbitMQ 90 broker_answers "${rabbitmq_port:?}"
}

start_postgres() {
    # The first cluster, which may use a non-default port.
    local version cluster port status
    pg_lsclusters -h | grep -q . ||
        quietly as_root pg_createcluster "$(basename -a /usr/lib/postgresql/* | sort -n | tail -1)" main
    read -r version cluster port status _ < <(pg_lsclusters -h)
    # shellcheck disable=SC2034 # read by servers.sh
    postgres_port=$port
    if [ "$status" != online ]; then
        say postgres "starting"
        start_unit "postgresql@$version-$cluster" ||
            quietly as_root pg_ctlcluster --skip-systemctl-redirect "$version" "$cluster" start
    fi
    local psql=(as_user postgres psql -p "$port")
    wait_for PostgreSQL 60 "${psql[@]}" -c 'SELECT 1'
    postgres_answers && return
    say postgres "creating the role and database acemq_test"
    create_test_database "${psql[@]}"
}

start_mariadb() {
    local client=(as_root mariadb --no-defaults --user=root --execute)
    if ! port_is_open "${mariadb_port:?}"; then
        say mariadb "starting"
        if ! start_unit mariadb; then
            as_root install -d -o mysql -g mysql /run/mysqld
            as_root start-stop-daemon --start --oknodo --background --exec /usr/sbin/mariadbd -- --user=mysql
        fi
        wait_for MariaDB 60 "${client[@]}" 'SELECT 1'
    fi
    say mariadb "creating the user and database acemq_test"
    # By name and by address: which one a connection has depends on the server's settings.
    quietly "${client[@]}" "
        CREATE DATABASE IF NOT EXISTS acemq_test;
        CREATE OR REPLACE USER acemq_test@localhost IDENTIFIED BY 'acemq_test';
        CREATE OR REPLACE USER acemq_test@'127.0.0.1' IDENTIFIED BY 'acemq_test';
        GRANT ALL ON \`acemq\\_test%\`.* TO acemq_test@localhost, acemq_test@'127.0.0.1';"
}
