# The example `shards` as an image: docker build -f deploy/Dockerfile -t chinwag-shards .
FROM rust:1.100 AS build
COPY . /src
RUN cargo build --release --locked --manifest-path /src/Cargo.toml -p chinwag-examples --bin chinwag-shards

FROM debian:stable-slim
COPY --from=build /src/target/release/chinwag-shards /usr/local/bin/
COPY examples/shards.toml /etc/
USER nobody
# The program itself is process 1, so that SIGTERM reaches it.
ENTRYPOINT ["chinwag-shards"]
CMD ["/etc/shards.toml"]
