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
    uses: ./.github/workflows/check.yml
    with:
      name: ci
      command: ROLLCALL_TESTS_STRICT=1 .ci/run
      node-version: 24

  macos:
    uses: ./.github/workflows/macos.yml
