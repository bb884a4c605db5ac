# Runs the release check and the searches, so that a fault shows before the day of a release.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  release-check:
    uses: ./.github/workflows/check.yml
    with:
      name: release-check
      command: .ci/release-check

  search:
    strategy:
      fail-fast: false
      matrix:
        name: [simulation, fuzz, torture, soak]
    uses: ./.github/workflows/check.yml
    with:
      name: ${{ matrix.name }}
      command: .ci/search ${{ matrix.name }}

  kind:
    uses: ./.github/workflows/kind.yml
