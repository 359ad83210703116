# shellcheck shell=bash
# Node.js packages, for the interoperability tests, ESLint and TypeScript. Sourced by servers.sh.

# The lock file pins amqplib. Changing it creates a new directory.
node_packages=${scripts:?}/../acemq/tests/peers
node_home=${cache:?}/node-$(cksum <"$node_packages/package-lock.json" | cut -d' ' -f1)

# run_npm DIRECTORY ARGUMENT…
run_npm() {
    command -v npm >/dev/null || can_install || fail "Node.js 18 or later with npm is not installed"
    install_packages_for node
    quietly npm --prefix "$1" "${@:2}" --ignore-scripts --no-audit --no-fund
}

node_is_missing() {
    ! command -v node >/dev/null || { [ -z "${ACEMQ_TEST_NODE_MODULES:-}" ] && [ ! -d "$node_home" ]; }
}

# Exports ACEMQ_TEST_NODE_MODULES.
prepare_node() {
    if node_is_missing; then
        say node "installing amqplib into $node_home"
        # Renamed when complete: this run may be interrupted, or race with another.
        mkdir -p "$cache"
        local new
        new=$(mktemp -d "$cache/node.XXXXXX")
        cp "$node_packages"/package*.json "$new"
        run_npm "$new" ci
        mv -T "$new" "$node_home" 2>/dev/null || rm -rf "$new"
    fi
    export ACEMQ_TEST_NODE_MODULES=${ACEMQ_TEST_NODE_MODULES:-$node_home/node_modules}
}
