# shellcheck shell=bash
# Installs MySQL from conda-forge. The testkit starts it when a test needs it. Needs no root.
# Sourced by servers.sh.

mysql_version=${ACEMQ_TEST_MYSQL_VERSION:-8.4.2}
mysql_root=${cache:?}/mysql-$mysql_version

mysql_is_missing() {
    [ -z "${ACEMQ_TEST_MYSQL_URL:-}${ACEMQ_TEST_MYSQL_ROOT:-}" ] &&
        { [ ! -x "$mysql_root/bin/mysqld" ] || [ -e "$mysql_root.partial" ]; }
}

# Exports ACEMQ_TEST_MYSQL_ROOT, unless a server is named.
prepare_mysql() {
    if mysql_is_missing; then
        mkdir -p "$cache"
        (
            # Another run may be installing it.
            flock 9
            mysql_is_missing || exit 0
            say mysql "installing $mysql_version from conda-forge into $mysql_root"
            conda_install "$mysql_root" "mysql-server=$mysql_version"
        ) 9>"$mysql_root.lock"
    fi
    if [ -z "${ACEMQ_TEST_MYSQL_URL:-}" ]; then
        export ACEMQ_TEST_MYSQL_ROOT=${ACEMQ_TEST_MYSQL_ROOT:-$mysql_root}
    fi
}
