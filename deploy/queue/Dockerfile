# The example `queue`, with the tool `chinwag`:
# docker build -f deploy/queue/Dockerfile -t chinwag-queue .
FROM rust:1.100 AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked -p queue -p chinwag-cli --bin queue --bin chinwag

FROM debian:stable-slim
COPY --from=build /src/target/release/queue /src/target/release/chinwag /usr/local/bin/
USER nobody
# The program itself is process 1, so that SIGTERM reaches it.
ENTRYPOINT ["/usr/local/bin/queue"]
