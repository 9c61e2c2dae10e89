# The binary is compiled here, so that the build needs only Docker. To use a static binary that is already built:
#   docker build -t ottla -f docker/Dockerfile --build-context binary=target/x86_64-unknown-linux-musl/dist .
FROM rust:1.100-alpine AS binary
RUN apk add --no-cache musl-dev
WORKDIR /source
COPY . .
# Symbols are a fifth of the binary. A panic still names its file and line.
# The profile's `strip` setting would have no effect: an override for a package resets it.
RUN --mount=type=cache,sharing=locked,target=/source/target \
    --mount=type=cache,sharing=locked,target=/usr/local/cargo/registry \
    cargo build --profile dist --locked && strip -o /ottla target/dist/ottla

FROM rust:1.100-slim-bookworm AS notices
RUN apt-get update && apt-get install -y --no-install-recommends musl
WORKDIR /source
COPY . .
RUN sh packaging/third-party-notices.sh > THIRD-PARTY-NOTICES && chmod 644 LICENSE THIRD-PARTY-NOTICES

FROM debian:bookworm-slim AS rootfs
RUN apt-get update && apt-get install -y --no-install-recommends bash-static busybox-static ca-certificates
COPY docker/build-rootfs.sh /docker/
COPY docker/rootfs/ /docker/rootfs/
RUN sh /docker/build-rootfs.sh /rootfs
# Debian's copyright files refer to the common licences. bash and BusyBox link glibc, and bash links ncurses.
RUN cp -RL --parents /usr/share/common-licenses /usr/share/doc/libc6/copyright /usr/share/doc/libtinfo6/copyright /rootfs

# The source of the image's GPL programs, which a release exports with `--target sources`.
FROM rootfs AS download-sources
WORKDIR /sources
RUN sed -i 's/^Types: deb$/Types: deb deb-src/' /etc/apt/sources.list.d/debian.sources \
    && apt-get update && apt-get source --download-only bash busybox glibc ncurses

FROM scratch AS sources
COPY --from=download-sources /sources/ /

# compat-tests/rig/container.py reads ENV, USER, VOLUME, HEALTHCHECK, ENTRYPOINT and CMD from this stage.
FROM scratch
COPY --from=rootfs /rootfs/ /
COPY --from=binary --chmod=755 /ottla /usr/bin/ottla
COPY --from=notices /source/LICENSE /source/THIRD-PARTY-NOTICES /usr/share/doc/ottla/
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin
ENV OTTLA_IMAGE_HTTP_LISTENER=:9404
# Without a group here, the engine takes both groups from the image: 0, which can write to a tmpfs or a root:root mount, and 1000.
USER 1000
VOLUME /var/lib/ottla
EXPOSE 9092 9404
HEALTHCHECK --interval=5s --timeout=5s --start-period=5m CMD ["/usr/bin/ottla-healthcheck"]
ENTRYPOINT ["/usr/bin/ottla-entrypoint"]
CMD ["docker-start"]
