# shellcheck shell=bash
# Provides promtool, which tests the alert rules. Sourced by servers.sh.

promtool_home=${cache:?}/promtool

promtool_is_missing() {
    [ -z "${ACEMQ_TEST_PROMTOOL:-}" ] && ! command -v promtool >/dev/null &&
        [ ! -x "$promtool_home/usr/bin/promtool" ]
}

# The package is only unpacked, because installing `prometheus` would start a server. Newer
# distributions have promtool in a package of its own.
unpack_promtool() {
    local package=prometheus new
    quietly as_root apt-get -q -o DPkg::Lock::Timeout=300 update
    if [[ $(apt-cache show promtool 2>/dev/null) == *Filename:* ]]; then package=promtool; fi
    say promtool "unpacking the package $package into $promtool_home"
    mkdir -p "$cache"
    new=$(mktemp -d "$cache/promtool.XXXXXX")
    (cd "$new" && quietly apt-get -q download "$package")
    dpkg-deb --fsys-tarfile "$new"/*.deb | tar -x -C "$new" ./usr/bin/promtool
    rm "$new"/*.deb
    # Renamed when complete: this run may be interrupted, or race with another.
    mv -T "$new" "$promtool_home" 2>/dev/null || rm -rf "$new"
}

# Exports ACEMQ_TEST_PROMTOOL, if there is a promtool or one can be installed.
prepare_promtool() {
    if promtool_is_missing && can_install; then unpack_promtool; fi
    promtool_is_missing && return
    : "${ACEMQ_TEST_PROMTOOL:=$(PATH=$PATH:$promtool_home/usr/bin command -v promtool)}"
    export ACEMQ_TEST_PROMTOOL
}
