# Runs every stage of .ci/long on a machine of its own, regardless of the recorded passes, and
# installs the chart on kind. A release requires this workflow.
#
# NEVER RUN: the repository is not hosted yet, so only actionlint has checked this file.
name: Stages

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      stages: ${{ steps.list.outputs.stages }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: list
        run: |
          stages=$(.ci/long list | jq --raw-input --null-input --compact-output '[inputs | split(" ")[0]]')
          echo "stages=$stages" >>"$GITHUB_OUTPUT"

  stage:
    name: ${{ matrix.stage }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.list.outputs.stages) }}
    runs-on: ubuntu-24.04
    # Each runner starts without the builds that a stage's budget assumes. On two cores, they add up
    # to an hour.
    timeout-minutes: ${{ matrix.stage == 'soak' && 270 || 150 }}
    # The stages need Debian 12's packages, and root with the right to create namespaces and mounts.
    # The instruction budgets apply to this version of Rust.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --shm-size 2g
    steps:
      - uses: actions/checkout@v4
        with:
          # Upgrade tests use released commits.
          fetch-depth: 0
          persist-credentials: false
      - name: Give the checkout to root, because Git refuses another user's repository
        run: chown --recursive root:root .
      - uses: actions/setup-go@v5
        with:
          go-version-file: agent/go/go.mod
          cache-dependency-path: agent/go/go.sum
      - uses: actions/setup-node@v4
        with:
          # The oldest version that the package supports.
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Configure a Maven repository that has AndroidX
        if: matrix.stage == 'android'
        env:
          MAVEN_SETTINGS: ${{ vars.MAVEN_SETTINGS }}
        run: |
          mkdir -p /root/.m2
          echo "${MAVEN_SETTINGS:?this repository variable is not set}" >/root/.m2/settings.xml
      - run: .ci/long "$STAGE"
        env:
          STAGE: ${{ matrix.stage }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.stage }}-${{ github.run_attempt }}
          path: |
            target/long/*.log
            target/ci/clusters/*/logs
            target/fuzz/findings

  kind:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # The runner's image includes all of the script's tools.
      - run: .ci/kind
