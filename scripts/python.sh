# shellcheck shell=bash
# Python environments, for the interoperability tests and for conda-forge. Sourced by servers.sh.

# Keyed by the requirements, so that changing them creates a new environment.
python_home=${cache:?}/python-$(cksum <"${scripts:?}/python.txt" | cut -d' ' -f1)

has_venv() { python3 -c 'import ensurepip, venv' >/dev/null 2>&1; }

# create_venv DIRECTORY PIP_ARGUMENT…
create_venv() {
    has_venv || can_install || fail "python3 with the venv module is not installed"
    has_venv || install_packages python3-venv
    quietly python3 -m venv "$1"
    quietly "$1/bin/python" -m pip install --quiet --disable-pip-version-check "${@:2}"
}

# Replaces DIRECTORY with a conda-forge environment: conda_install DIRECTORY SPEC…
# The environment embeds its path and cannot be renamed, so DIRECTORY.partial marks it unfinished.
conda_install() {
    local installer=$1.partial
    rm -rf "$1" "$installer"
    create_venv "$installer" py-rattler==0.30.2
    quietly "$installer/bin/python" "$scripts/conda_install.py" "$@"
    rm -rf "$installer"
}

python_is_missing() { [ -z "${ACEMQ_TEST_PYTHON:-}" ] && [ ! -x "$python_home/bin/python" ]; }

# Exports ACEMQ_TEST_PYTHON.
prepare_python() {
    if python_is_missing; then
        say python "installing scripts/python.txt into $python_home"
        # Renamed when complete: this run may be interrupted, or race with another.
        mkdir -p "$cache"
        local new
        new=$(mktemp -d "$cache/python.XXXXXX")
        create_venv "$new" -r "$scripts/python.txt"
        mv -T "$new" "$python_home" 2>/dev/null || rm -rf "$new"
    fi
    export ACEMQ_TEST_PYTHON=${ACEMQ_TEST_PYTHON:-$python_home/bin/python}
}
