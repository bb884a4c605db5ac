# Runs a script from .ci with the tools that CONTRIBUTING.md requires for a release.
#
# NEVER RUN: the repository is not hosted yet, so only actionlint has checked the workflows.
name: Check

on:
  workflow_call:
    inputs:
      command:
        description: The command line of the script
        type: string
        required: true
      name:
        description: Distinguishes the artifact with the logs
        type: string
        required: true
      node-version:
        description: The version of Node.js, by default the oldest that the package supports
        type: number
        default: 20

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The checks need Debian 12's packages, and root with the right to create namespaces and mounts.
    container:
      image: rust:bookworm
      options: --privileged --init --shm-size 2g
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build the previous release.
          fetch-depth: 0
          persist-credentials: false
      - name: Give the checkout to root, because Git refuses another user's repository
        run: chown --recursive root:root .
      - run: rustup default "$(.ci/rust-version)"
      - uses: actions/setup-go@v5
        with:
          # Only the latest patch release passes the audit, which includes the standard library.
          go-version: 1.26.x
          check-latest: true
          cache-dependency-path: agent/go/go.sum
      - uses: actions/setup-node@v4
        with:
          node-version: ${{ inputs.node-version }}
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: apt-get update && apt-get install --yes --no-install-recommends iproute2 iptables python3-venv systemd
      - name: Configure a Maven repository that has AndroidX
        if: inputs.command == '.ci/release-check'
        env:
          MAVEN_SETTINGS: ${{ vars.MAVEN_SETTINGS }}
        run: |
          mkdir -p /root/.m2
          echo "${MAVEN_SETTINGS:?this repository variable is not set}" >/root/.m2/settings.xml
      - run: sh -c "$COMMAND"
        env:
          COMMAND: ${{ inputs.command }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ inputs.name }}-${{ github.run_attempt }}
          path: |
            target/release-check
            target/ci/clusters/*/logs
            target/fuzz/findings
