# Builds both binaries on a Mac, and runs a local cluster with them.
name: macOS

on:
  workflow_call:
    inputs:
      release:
        description: Whether to optimize the binaries and upload them as the artifact `macos`
        type: boolean
        default: false

permissions:
  contents: read

jobs:
  build:
    runs-on: macos-15
    timeout-minutes: 120
    env:
      PROFILE: ${{ inputs.release && 'dist' || 'dev' }}
      BINARIES: target/${{ inputs.release && 'dist' || 'debug' }}
      CARGO_PROFILE_DIST_STRIP: debuginfo
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup default "$(.ci/rust-version)"
      - run: cargo build --locked --profile "$PROFILE" --package rollcall-node --package rollcall-agent --bins
      - run: |
          "$BINARIES/rollcall" dev --check
          "$BINARIES/rollcall-agent" --version
      - if: inputs.release
        uses: actions/upload-artifact@v4
        with:
          name: macos
          path: |
            target/dist/rollcall
            target/dist/rollcall-agent
          if-no-files-found: error
