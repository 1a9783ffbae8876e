# Three nodes of the example `shards` on one host:
#   chinwag keys generate deploy/cluster.key
#   export CLUSTER_KEY_SHARDS=$(cat deploy/cluster.key)
#   docker compose -f deploy/compose.yaml up
# Try it: curl -T README.md 127.0.0.1:8001/cache/readme; curl 127.0.0.1:8002/cache/readme
x-node: &node
  image: chinwag-shards:latest
  # The image is built here, and is in no registry.
  pull_policy: never
  # The owner is the image's user, `nobody`. The mode is 0400 in octal.
  secrets: [{ source: cluster.key, uid: "65534", gid: "65534", mode: 256 }]
  cap_drop: [ALL]
  # leave_timeout and drain_timeout, with some seconds to spare.
  stop_grace_period: 45s
  restart: on-failure
  healthcheck:
    test: [CMD, bash, -c, "exec 3<>/dev/tcp/127.0.0.1/8001; echo -e 'GET /ready HTTP/1.0\\r\\n\\r' >&3; grep -q '200 OK' <&3"]
    interval: 2s

services:
  one:
    <<: *node
    # One service builds it: three builds of one tag can collide.
    build: { context: .., dockerfile: deploy/Dockerfile }
    environment:
      SHARDS_ID: 1
      SHARDS_LISTEN: "0.0.0.0:7001"
      SHARDS_HTTP: "0.0.0.0:8001"
      SHARDS_SEEDS: "two:7001,three:7001"
      SHARDS_SECRET: /run/secrets/cluster.key
    ports: ["127.0.0.1:8001:8001"]
  two:
    <<: *node
    depends_on: [one]
    environment:
      SHARDS_ID: 2
      SHARDS_LISTEN: "0.0.0.0:7001"
      SHARDS_HTTP: "0.0.0.0:8001"
      SHARDS_SEEDS: "one:7001,three:7001"
      SHARDS_SECRET: /run/secrets/cluster.key
    ports: ["127.0.0.1:8002:8001"]
  three:
    <<: *node
    depends_on: [one]
    environment:
      SHARDS_ID: 3
      SHARDS_LISTEN: "0.0.0.0:7001"
      SHARDS_HTTP: "0.0.0.0:8001"
      SHARDS_SEEDS: "one:7001,two:7001"
      SHARDS_SECRET: /run/secrets/cluster.key
    ports: ["127.0.0.1:8003:8001"]

# A secret from a `file` keeps its mode on the host. On a Windows drive that is 0777, which a node
# refuses. Compose copies a secret from a variable into the container, so do not add `read_only`.
secrets:
  cluster.key: { environment: CLUSTER_KEY_SHARDS }
