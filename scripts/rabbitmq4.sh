# shellcheck shell=bash
# Installs RabbitMQ 4 from conda-forge and runs the shared test node. Needs no root.
# Sourced by servers.sh.
#
# Concurrent runs coordinate through a lock file. Installing and starting take it exclusively,
# testing shares it, and the run that can take it exclusively on exit stops the node.

rabbitmq4_version=4.2.5
rabbitmq4_root=${ACEMQ_TEST_RABBITMQ4_ROOT:-${cache:?}/rabbitmq-$rabbitmq4_version}
rabbitmq4_port=${ACEMQ_TEST_RABBITMQ4_PORT:-5673}
rabbitmq4_node=$cache/node-$rabbitmq4_port
# Its own port mapper, which can be stopped with it.
rabbitmq4_epmd_port=$((rabbitmq4_port + 21000))
# More lines of rabbitmq.conf.
rabbitmq4_config=
lock=

rabbitmq4_is_installed() {
    [ -x "$rabbitmq4_root/lib/rabbitmq/sbin/rabbitmq-server" ] && [ ! -e "$rabbitmq4_root.partial" ]
}

install_rabbitmq4() {
    rabbitmq4_is_installed && return
    [ -z "${ACEMQ_TEST_RABBITMQ4_ROOT:-}" ] ||
        fail "ACEMQ_TEST_RABBITMQ4_ROOT is not a conda environment with rabbitmq-server: $rabbitmq4_root"
    say rabbitmq4 "installing $rabbitmq4_version from conda-forge into $rabbitmq4_root"
    conda_install "$rabbitmq4_root" "rabbitmq-server==$rabbitmq4_version"
}

start_rabbitmq4() {
    take_lock || return 0
    # Another run may have started the node while this one waited.
    if broker_answers "$rabbitmq4_port"; then return; fi
    install_rabbitmq4
    say rabbitmq4 "starting on port $rabbitmq4_port"
    local home=$rabbitmq4_node
    rm -rf "$home"
    mkdir -p "$home"
    # Fixed limits keep a nearly full disk or a small machine from blocking publishers.
    printf '%s\n' "listeners.tcp.1 = 127.0.0.1:$rabbitmq4_port" 'log.console = false' \
        'disk_free_limit.absolute = 1MB' 'total_memory_available_override_value = 4GB' \
        "$rabbitmq4_config" >"$home/rabbitmq.conf"
    echo '[].' >"$home/plugins"
    # `detached` makes the start script exec the server.
    (
        close_lock
        setsid env -i HOME="$home" LANG=C.UTF-8 PATH="$rabbitmq4_root/bin:$PATH" detached=true \
            ERL_EPMD_ADDRESS=127.0.0.1 ERL_EPMD_PORT=$rabbitmq4_epmd_port \
            ERL_FLAGS='-kernel inet_dist_use_interface {127,0,0,1}' \
            RABBITMQ_CONFIG_FILE="$home/rabbitmq" RABBITMQ_ENABLED_PLUGINS_FILE="$home/plugins" \
            RABBITMQ_NODENAME="acemq-test-$rabbitmq4_port@localhost" \
            RABBITMQ_DIST_PORT=$((rabbitmq4_port + 20000)) RABBITMQ_LOG_BASE="$home/log" \
            RABBITMQ_MNESIA_BASE="$home/data" RABBITMQ_PID_FILE="$home/pid" \
            "$rabbitmq4_root/lib/rabbitmq/sbin/rabbitmq-server" </dev/null >"$home/output" 2>&1 &
    )
    wait_for "RabbitMQ 4 (see $home/output)" 90 broker_answers "$rabbitmq4_port"
}

open_lock() {
    if [ -z "$lock" ]; then
        mkdir -p "$cache"
        exec {lock}>"$rabbitmq4_node.lock"
    fi
}

# Takes the lock exclusively. Returns 1 if another run starts the node first.
take_lock() {
    open_lock
    local end=$((SECONDS + 900))
    until flock -n -x "$lock"; do
        if broker_answers "$rabbitmq4_port"; then return 1; fi
        [ $SECONDS -lt $end ] || fail "another run holds $rabbitmq4_node.lock, but RabbitMQ 4 is not up"
        sleep 0.3
    done
}

# Keeps the node alive even if the run that started it ends first.
share_lock() {
    if [ -e "$rabbitmq4_node.lock" ]; then
        open_lock
        flock -s "$lock"
    fi
}

# For subshells: a daemon that inherited the lock would hold it forever.
close_lock() { [ -z "$lock" ] || exec {lock}>&-; }

# Stops the node if this run is its last user. Silent, so that test results end the output.
stop_rabbitmq4() {
    [ -n "$lock" ] && flock -n -x "$lock" || return 0
    local id end=$((SECONDS + 20))
    id=$(cat "$rabbitmq4_node/pid" 2>/dev/null) || return 0
    # After a reboot, the recorded ID may belong to another process. macOS has no /proc, and a
    # minimal container has no ps.
    grep -qF "$rabbitmq4_node" "/proc/$id/cmdline" 2>/dev/null ||
        [[ $(ps -ww -p "$id" -o args= 2>/dev/null) == *"$rabbitmq4_node"* ]] || return 0
    kill "$id"
    while kill -0 "$id" 2>/dev/null && [ $SECONDS -lt $end ]; do sleep 0.1; done
    "$rabbitmq4_root/lib/erlang/bin/epmd" -port "$rabbitmq4_epmd_port" -kill >/dev/null 2>&1 || true
}
