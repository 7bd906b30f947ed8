# Runs `cargo xtask ci` on Debian 12. docs/build.md describes its steps.
name: ci

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
      # The process tests create network namespaces and loop devices, and mount file systems.
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v5

      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none

      - name: Install the linters and qemu 10
        run: |
          git config --global --add safe.directory "$PWD"
          rustup component add clippy rustfmt
          echo 'deb http://deb.debian.org/debian bookworm-backports main' \
            > /etc/apt/sources.list.d/backports.list
          apt-get update
          apt-get install -y --no-install-recommends -t bookworm-backports qemu-utils

      - run: .ci/run

      - name: Upload the logs of the process tests
        if: ${{ failure() }}
        uses: actions/upload-artifact@v6
        with:
          name: logs
          path: target/**/*.log
