# Builds an image with `rollcall` and `rollcall-agent`. It has no shell and runs as a non-root user.
#
#   buildah build -t rollcall --build-arg VERSION=0.4.0 --build-arg REVISION=$(git rev-parse HEAD) .
#
# You can override both base images. BUILD_IMAGE needs a Rust toolchain, a C compiler and make.
# BASE_IMAGE needs libgcc, and a glibc at least as new as the one in BUILD_IMAGE.
#
# The release check and the workflows also use RUST_VERSION. The instruction budgets depend on it.
ARG RUST_VERSION=1.95.0
ARG BUILD_IMAGE=docker.io/library/rust:${RUST_VERSION}-bookworm
ARG BASE_IMAGE=gcr.io/distroless/cc-debian13:nonroot

FROM ${BUILD_IMAGE} AS build
WORKDIR /src
COPY . .
# On arm64, build jemalloc for 64 KiB pages, because it aborts on a kernel with larger pages than
# it was built for.
# Strip the debug info, which is most of the size, but keep the symbol names for backtraces.
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    if [ "$(uname -m)" = aarch64 ]; then export JEMALLOC_SYS_WITH_LG_PAGE=16; fi \
    && cargo build --profile dist --locked --package rollcall-node --package rollcall-agent --features rollcall-node/jemalloc \
    && mkdir -p /out/bin /out/data \
    && cp target/dist/rollcall target/dist/rollcall-agent /out/bin/ \
    && strip --strip-debug /out/bin/rollcall /out/bin/rollcall-agent

FROM ${BASE_IMAGE}
ARG VERSION=unknown
ARG REVISION=unknown
LABEL org.opencontainers.image.title="Rollcall" \
      org.opencontainers.image.description="A replicated gateway that lets services call devices over long-lived connections" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}"
COPY --from=build /out/bin/ /usr/local/bin/
# A node writes only to this directory, so the root file system can be read-only.
COPY --from=build --chown=10001:10001 /out/data/ /var/lib/rollcall/
USER 10001:10001
# The ports for the API, devices, peers, and health checks and metrics, in that order.
EXPOSE 7400 7401 7402 7403
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/bin/rollcall"]
CMD ["serve"]
