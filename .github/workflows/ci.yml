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
      - name: Update the package lists from which .ci/run installs its tools
        run: sudo apt-get update
      - run: .ci/run

  macos:
    uses: ./.github/workflows/macos.yml
