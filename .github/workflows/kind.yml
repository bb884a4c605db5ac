# Builds the image and installs the chart on kind.
name: kind

on:
  workflow_call:

permissions:
  contents: read

jobs:
  install:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # The runner's image includes all of the script's tools.
      - run: .ci/kind
