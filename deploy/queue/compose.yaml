# Three nodes of the example `queue` on one host, each with a volume. docs/recipes.md explains it.
name: queue

# Without this check, `up` would miss the secret only after it has stopped the running node.
x-required: "${CLUSTER_KEY_QUEUE:?set it to the content of deploy/queue/cluster.key}"

x-node: &node
  image: chinwag-queue:latest
  # The image is built here, and is in no registry.
  pull_policy: never
  environment:
    QUEUE_LISTEN: "0.0.0.0:7001"
    QUEUE_HTTP: "0.0.0.0:8001"
    QUEUE_SEEDS: "one:7001,two:7001,three:7001"
    QUEUE_DATA: /var/lib/queue
    QUEUE_SECRET_FILE: /run/secrets/cluster.key
  # The owner is root. The mode is 0400 in octal.
  secrets: [{ source: cluster.key, mode: 256 }]
  # The volumes belong to root, so the image's user could not write to them.
  user: root
  cap_drop: [ALL]
  # leave_timeout and drain_timeout, with some seconds to spare.
  stop_grace_period: 45s
  restart: unless-stopped
  healthcheck:
    test: [CMD, bash, -c, "exec 3<>/dev/tcp/127.0.0.1/8001; echo -e 'GET /ready HTTP/1.0\\r\\n\\r' >&3; grep -q '200 OK' <&3"]
    interval: 2s
    # A start reads both files, and then waits for a majority.
    start_period: 10m

services:
  one:
    <<: *node
    # One service builds it: three builds of one tag can collide.
    build: { context: ../.., dockerfile: deploy/queue/Dockerfile }
    command: ["--id", "1"]
    volumes: ["one:/var/lib/queue"]
    ports: ["127.0.0.1:8001:8001"]
  two:
    <<: *node
    command: ["--id", "2"]
    volumes: ["two:/var/lib/queue"]
    ports: ["127.0.0.1:8002:8001"]
  three:
    <<: *node
    command: ["--id", "3"]
    volumes: ["three:/var/lib/queue"]
    ports: ["127.0.0.1:8003:8001"]

volumes: { one: {}, two: {}, three: {} }

# A secret from a `file` keeps its mode on the host. On a Windows drive that is 0777, which a node
# refuses. Compose copies a secret from a variable into the container, so do not add `read_only`.
secrets:
  cluster.key: { environment: CLUSTER_KEY_QUEUE }
