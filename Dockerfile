# A small image of the release binary. OpenSSL is linked statically (feature `vendored`); glibc is Debian 12's.
#
#   docker build -t walpost .                                    compiles the sources
#   docker build -t walpost --build-context binary=DIRECTORY .   wraps an unpacked archive of `cargo xtask dist`
#
FROM rust:1.100.1-slim-bookworm AS build
# The image's own toolchain, without the components for developers that rust-toolchain.toml asks for.
ENV RUSTUP_TOOLCHAIN=1.100.1
RUN apt-get update && apt-get install -y --no-install-recommends g++ make perl pkg-config zlib1g-dev \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
# .dockerignore admits only the sources, so that no other change starts a build.
COPY . .
# `dist` is the fastest at run time. Compose passes `release`, which compiles much sooner.
ARG PROFILE=dist
# This step has no cache mount, because that needs Buildx, and could serve the binary of another checkout.
RUN cargo build --profile "$PROFILE" --locked --package walpost --features vendored,all-destinations,msk-iam,library-tls \
    && strip -o walpost "target/$PROFILE/walpost" \
    && cargo xtask notices > NOTICES

# These files have the same paths in the archive, so a build context named `binary` can replace this stage.
FROM scratch AS binary
COPY --from=build /src/walpost /src/LICENSE-APACHE /src/LICENSE-MIT /src/NOTICES /

FROM debian:bookworm-slim
# A new named volume at /var/lib/walpost inherits the directory's owner, so it can hold a checkpoint file.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates tini && rm -rf /var/lib/apt/lists/* \
    && groupadd --system --gid 999 walpost \
    && useradd --system --uid 999 --gid 999 --no-log-init --home-dir /var/lib/walpost --shell /usr/sbin/nologin walpost \
    && install -d -o walpost -g walpost /var/lib/walpost
COPY --from=binary /walpost /usr/local/bin/walpost
COPY --from=binary /LICENSE-APACHE /LICENSE-MIT /NOTICES /usr/share/doc/walpost/
# A wrapped binary may be for another CPU, or need a newer glibc.
RUN walpost --version
# Numeric, because Kubernetes cannot verify runAsNonRoot for a user name.
USER 999:999
ENV WALPOST_CONFIG=/etc/walpost/walpost.toml
# The kernel drops each signal for which process 1 has no handler.
ENTRYPOINT ["tini", "-s", "--", "walpost"]
CMD ["run"]
