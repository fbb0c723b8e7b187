# syntax=docker/dockerfile:1
# From the repository's root: docker build --file deploy/docker/Dockerfile --tag waltz .
FROM rust:1.100-slim-bookworm AS build
WORKDIR /waltz
# The TLS library contains C and assembly.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends gcc libc6-dev make \
    && rm -rf /var/lib/apt/lists/*
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/waltz/target \
    cargo build --profile dist --locked --package waltz-server \
    && cp target/dist/waltz /usr/bin/waltz

FROM debian:bookworm-slim
# An archive in an object store is reached over TLS, which needs the public CA certificates.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*
RUN useradd --system --uid 10001 --create-home --home-dir /var/lib/waltz waltz
COPY --from=build /usr/bin/waltz /usr/bin/waltz
USER waltz
WORKDIR /var/lib/waltz
VOLUME /var/lib/waltz
EXPOSE 7400 7490
# SIGTERM, Docker's default, makes the node hand over its partitions.
ENTRYPOINT ["/usr/bin/waltz"]
# A node for experiments, with disposable data, and open to anyone who reaches the container:
#   docker run --publish 127.0.0.1:7400:7400 --env WALTZ_NODE__INIT=true --env WALTZ_ACCESS__INSECURE=true waltz
# Any other port of the host works too: the clients of a single node keep the address at which they have reached it.
CMD ["serve", "--data", "/var/lib/waltz", "--listen", "0.0.0.0:7400", \
     "--advertise", "127.0.0.1:7400", "--health", "0.0.0.0:7490"]
