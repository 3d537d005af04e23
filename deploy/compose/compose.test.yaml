# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# An empty cluster for tests: three nodes and HAProxy, on free ports of 127.0.0.1. Use this file
# alone, without compose.yaml. docs/how-to/compose.md has the commands.
#
#   DEUCALION_FLAGS       further flags for all nodes. They must not repeat a flag below that takes
#                         one value, so change the retention in prometheus.yml.
#   DEUCALION_CONFIG_DIR  absolute path of a directory with prometheus.yml and rule files, which
#                         user 65534 can read. By default, the nodes scrape nothing.
#   DEUCALION_IMAGE       a local image to run, instead of one that is built from this clone.
#                         Pull it first, because a missing image is built.
#
# Docker chooses the ports and addresses, and all names start with that of the project, so projects
# can run side by side. No container is restarted automatically. "docker compose port node1 9090"
# prints the address of a node, which changes when the node restarts.

name: deucalion-test

x-node: &node
  image: ${DEUCALION_IMAGE:-${COMPOSE_PROJECT_NAME}-key} # Compose's name for the image of "key"
  pull_policy: never
  depends_on: {key: {condition: service_completed_successfully}}
  # Compose splits this string like a shell, and appends the command of each node.
  entrypoint: >-
    /bin/prometheus
    --config.file=/etc/prometheus/prometheus.yml
    --storage.tsdb.path=/data
    --storage.tsdb.retention.time=100y
    --web.enable-admin-api
    --web.enable-lifecycle
    --web.enable-otlp-receiver
    --web.enable-remote-write-receiver
    --cluster.key-file=/key/cluster.key
    --cluster.bootstrap-expect=3
    --cluster.peer=node1:9190 --cluster.peer=node2:9190 --cluster.peer=node3:9190
    ${DEUCALION_FLAGS:-}
  volumes: ["key:/key:ro", "${DEUCALION_CONFIG_DIR:-./test}:/etc/prometheus:ro"]
  tmpfs: ["/tmp:mode=1777"] # for "deucalion import"
  ports: ["127.0.0.1::9090"]
  dns_search: . # or the name of a killed node could resolve to a machine in the host's domain
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# A node is healthy once it is ready and HAProxy sends it requests; see test/health.cfg. The retries
# are the deadline of "up --wait", which fails as soon as a container is unhealthy.
x-health: &health {interval: 1s, timeout: 3s, retries: 300, start_period: 1s}

services:
  key:
    # Only one service builds the image, as in compose.yaml.
    image: ${DEUCALION_IMAGE:-}
    pull_policy: never
    build:
      context: ../..
      dockerfile: deploy/docker/Dockerfile
      target: ${DEUCALION_TARGET:-release}
    command: [keygen, /data/cluster.key]
    healthcheck: {disable: true}
    network_mode: none
    volumes: ["key:/data"]
  node1:
    <<: *node
    command: [--node.id=node1]
    healthcheck: {<<: *health, test: [CMD, deucalion, healthcheck, "--url=haproxy:8405/-/ready?node=node1"]}
  node2:
    <<: *node
    command: [--node.id=node2]
    healthcheck: {<<: *health, test: [CMD, deucalion, healthcheck, "--url=haproxy:8405/-/ready?node=node2"]}
  node3:
    <<: *node
    command: [--node.id=node3]
    healthcheck: {<<: *health, test: [CMD, deucalion, healthcheck, "--url=haproxy:8405/-/ready?node=node3"]}

  haproxy:
    image: haproxy:3.0-alpine
    command: [-f, /etc/haproxy/haproxy.cfg, -f, /etc/haproxy/health.cfg]
    depends_on: [node1, node2, node3] # so that their names resolve at once
    environment:
      DEUCALION_LISTEN: ":9090"
      DEUCALION_MONITORING: ":8404"
      DEUCALION_NODE1: node1:9090
      DEUCALION_NODE2: node2:9090
      DEUCALION_NODE3: node3:9090
    volumes: ["./haproxy.cfg:/etc/haproxy/haproxy.cfg:ro", "./test/health.cfg:/etc/haproxy/health.cfg:ro"]
    ports: ["127.0.0.1::9090"]
    dns_search: .

volumes:
  key:
