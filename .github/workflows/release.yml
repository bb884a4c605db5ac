# Publishes a release for a tag such as v1.2.3. CONTRIBUTING.md describes the procedure.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

env:
  # A repository variable such as registry.example.com/team/rollcall.
  IMAGE: ${{ vars.IMAGE }}

jobs:
  ci:
    uses: ./.github/workflows/check.yml
    with:
      name: ci
      command: ROLLCALL_TESTS_STRICT=1 .ci/run
      node-version: 24

  release-check:
    uses: ./.github/workflows/check.yml
    with:
      name: release-check
      command: .ci/release-check

  kind:
    uses: ./.github/workflows/kind.yml

  macos:
    uses: ./.github/workflows/macos.yml
    with:
      release: true

  build:
    needs: macos
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check the tag and the image name
        run: |
          grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml || { echo "the tag is not the version in Cargo.toml"; exit 1; }
          [ -n "$IMAGE" ] || { echo "the repository variable IMAGE is not set"; exit 1; }
      - uses: actions/download-artifact@v4
        with:
          name: macos
          path: target/macos
      - run: rustup default "$(.ci/rust-version)"
      - run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends gcc-mingw-w64-x86-64-win32
      - run: RELEASE_MACOS=target/macos RELEASE_IMAGE="$IMAGE:${GITHUB_REF_NAME#v}" .ci/release
      - run: sudo env "PATH=$PATH" .ci/check-downloads
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/artifacts
          if-no-files-found: error

  # A separate job, so that build scripts of dependencies never run with permission to publish.
  publish:
    needs: [build, ci, release-check, kind]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: target/artifacts
      - uses: docker/setup-buildx-action@v3
      - name: Push the image
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER || github.actor }}
          REGISTRY_TOKEN: ${{ secrets.REGISTRY_TOKEN || github.token }}
        # The released binaries replace the Dockerfile's build stage, so nothing runs under emulation.
        run: |
          version=${GITHUB_REF_NAME#v}
          docker login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_TOKEN"
          for arch in amd64 arm64; do
            mkdir -p "target/$arch/out/"{bin,data}
            for binary in rollcall rollcall-agent; do
              name=$binary-$version-linux-$arch
              tar -xf "target/artifacts/$version/$name.tar.gz" -C "target/$arch/out/bin" --strip-components 1 "$name/$binary"
            done
            docker buildx build --push --platform "linux/$arch" --build-context "build=target/$arch" \
              --build-arg "VERSION=$version" --build-arg "REVISION=$GITHUB_SHA" --tag "$IMAGE:$version-$arch" .
          done
          docker buildx imagetools create --tag "$IMAGE:$version" "$IMAGE:$version-"{amd64,arm64}
      - name: Publish the files
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          version=${GITHUB_REF_NAME#v}
          flags=()
          [[ $version != *-* ]] || flags+=(--prerelease)
          gh release create "$GITHUB_REF_NAME" --verify-tag "${flags[@]}" "target/artifacts/$version"/* \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md). The image is \`$IMAGE:$version\`."
