# The checks that take too long for every push.
# Checked with actionlint. It has not run on GitHub yet.
name: Weekly

on:
  schedule:
    - cron: "17 2 * * 1"
  workflow_dispatch:

permissions:
  contents: read

env:
  # The rust-version of Cargo.toml, with which the API is recorded.
  RUSTUP_TOOLCHAIN: "1.100"

defaults:
  run:
    shell: bash

jobs:
  long:
    name: ${{ matrix.command }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        command: [./test --all, scripts/mutants]
    steps:
      - uses: actions/checkout@v5
        with:
          # The rollback check builds the previous release.
          fetch-depth: 0
      - name: Free disk space for the builds
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - run: sudo apt-get update && sudo apt-get install --yes debian-archive-keyring
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      # The cluster tests create namespaces, which needs root.
      - run: sudo env PATH="$PATH" RUSTUP_HOME="$(rustup show home)" RUSTUP_TOOLCHAIN="$RUSTUP_TOOLCHAIN" ${{ matrix.command }}
