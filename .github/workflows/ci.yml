name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # As in stages.yml. Without root, the partition and Helm scenarios would be skipped.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --shm-size 2g
    steps:
      - uses: actions/checkout@v4
        with:
          # Upgrade tests use released commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: agent/go/go.mod
          cache-dependency-path: agent/go/go.sum
      - uses: actions/setup-node@v4
        with:
          node-version: 24
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Give the checkout to root, because Git refuses another user's repository
        run: chown --recursive root:root .
      - run: apt-get update && apt-get install --yes --no-install-recommends python3-venv systemd
      - run: ROLLCALL_TESTS_STRICT=1 .ci/run

  macos:
    uses: ./.github/workflows/macos.yml
