# An image with all four programs, built from source. Dockerfile.prebuilt makes one from programs that are already built.
ARG BUILDER_IMAGE=rust:1.95-bookworm
ARG BASE_IMAGE=debian:bookworm-slim

FROM ${BUILDER_IMAGE} AS build
WORKDIR /src
# What the build needs beside the Rust toolchain, in a layer of its own.
COPY .cargo/config.toml .cargo/
COPY scripts/compiler.sh scripts/rocksdb.sh scripts/setup.sh scripts/
COPY Cargo.lock Cargo.toml ./
# The bundled RocksDB keeps the programs self-contained.
ENV ROCKSDB_COMPILE=1
RUN scripts/setup.sh && rm -rf /var/lib/apt/lists/*
COPY . .
RUN cargo build --release --locked -p symbolon-node -p symbolon-client -p symbolon-agent --features jemalloc
# Mount points with the owner that the programs run as: a fresh named volume takes the owner of its place in the image.
RUN mkdir -p /image/agent /image/backup /image/data/admin /image/data/node1 /image/data/node2 /image/data/node3 /image/data/node4 /image/data/node5

# The Helm chart needs the shell and utilities of this base.
FROM ${BASE_IMAGE}
COPY --from=build /src/target/release/symbolond /src/target/release/symbolon /src/target/release/symbolon-agent \
  /src/target/release/age-plugin-symbolon /usr/local/bin/
# Root certificates, for HTTPS webhooks.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build --chown=10001:10001 /image/data /data
COPY --from=build --chown=10001:10001 /image/agent /agent
COPY --from=build --chown=10001:10001 /image/backup /backup
USER 10001:10001
WORKDIR /data
ENTRYPOINT ["/usr/local/bin/symbolond"]
