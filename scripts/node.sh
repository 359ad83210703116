# shellcheck shell=bash
# Node.js and its packages, for the interoperability tests, ESLint and TypeScript. Sourced by servers.sh.

node_version=26
node_root=${cache:?}/nodejs-$node_version
[ -e "$node_root.partial" ] || PATH=$node_root/bin:$PATH

# The lock file pins amqplib. Changing it creates a new directory.
node_packages=${scripts:?}/../acemq/tests/peers
node_home=$cache/node-$(cksum <"$node_packages/package-lock.json" | cut -d' ' -f1)

has_node() { node -e "process.exit(parseInt(process.versions.node) >= $node_version ? 0 : 1)" 2>/dev/null; }

install_node() {
    ! has_node || return 0
    say node "installing Node.js $node_version from conda-forge into $node_root"
    mkdir -p "$cache"
    (conda_install "$node_root" "nodejs=$node_version") || fail "cannot install Node.js $node_version; put it on PATH"
    PATH=$node_root/bin:$PATH
}

# run_npm DIRECTORY ARGUMENT…
run_npm() { quietly npm --prefix "$1" "${@:2}" --ignore-scripts --no-audit --no-fund; }

amqplib_is_missing() { [ -z "${ACEMQ_TEST_NODE_MODULES:-}" ] && [ ! -d "$node_home" ]; }

# Exports ACEMQ_TEST_NODE_MODULES.
prepare_node() {
    install_node
    if amqplib_is_missing; then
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
