# An image with a node, built from source, which runs without root:
#   docker build -t marline --build-arg MARLINE_COMMIT="$(git rev-parse HEAD)" .
# With --build-arg PGO=no, the build omits profile-guided optimisation and takes half the time.
# It has no SQL engine; scripts/packaging/Dockerfile makes an image of the Debian package, which may have one.
FROM rust:1.95-bookworm AS build
ARG PGO=yes
RUN [ "$PGO" = no ] || { rustup component add llvm-tools && apt-get update && apt-get install -y python3; }
WORKDIR /source
COPY Cargo.toml Cargo.lock ./
COPY .cargo .cargo
COPY tests/rust/Cargo.toml tests/rust/
COPY tests/sim/devices tests/sim/devices
COPY scripts/lib scripts/lib
COPY scripts/optimise scripts/
COPY sql/reader sql/reader
COPY src src
ARG MARLINE_COMMIT
RUN case "$PGO" in \
        yes) scripts/optimise && install -s target/optimised/marline /marline ;; \
        no) cargo build --locked --profile dist --bin marline && install -s target/dist/marline /marline ;; \
        *) echo "PGO must be yes or no" >&2 && exit 2 ;; \
    esac

FROM debian:12-slim
COPY --from=build /marline /usr/bin/
RUN install -d -m 700 -o 10001 -g 10001 /data
USER 10001:10001
WORKDIR /data
VOLUME /data
ENV MARLINE_BIND=0.0.0.0 MARLINE_HTTP_PORT=8101 MARLINE_DATA=/data/node
EXPOSE 8001 8101
# A node that demands a password is alive, too.
HEALTHCHECK CMD marline cli --timeout 5 ping 2>&1 | grep -qE 'PONG|NOAUTH'
ENTRYPOINT ["marline"]
