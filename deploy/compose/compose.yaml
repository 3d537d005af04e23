# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Three nodes, a load balancer, Alertmanager and Grafana. Run this from this directory:
#
#   docker compose up --build --detach
#
# Ports are published on DEUCALION_BIND (default 127.0.0.1):
#
#   9090              HAProxy: the API for Grafana, remote write and other clients
#   9091, 9092, 9093  the individual nodes
#   9094              Alertmanager
#   8404              HAProxy's /metrics and /stats
#   3000              Grafana, user admin, password GRAFANA_PASSWORD (admin)
#
# The nodes talk to each other on port 9190 in a separate network, using a key that the "key"
# service generates once. They have fixed addresses because the name of a stopped container does not
# resolve. Set DEUCALION_CLUSTER_NET and DEUCALION_CLIENT_NET if 172.30.90.0/24 or 172.30.91.0/24 is
# already in use. A second project needs its own name, networks and address:
#
#   export COMPOSE_PROJECT_NAME=second COMPOSE_FILE=compose.yaml
#   export DEUCALION_CLUSTER_NET=172.30.92 DEUCALION_CLIENT_NET=172.30.93 DEUCALION_BIND=127.0.0.2
#
# Reloadable configuration is mounted as a directory, because editors replace files and a
# single-file mount would keep the old one. After changing haproxy.cfg, run "docker compose restart
# haproxy".
#
# Everything runs on one machine, so this setup demonstrates the cluster but is not highly
# available. compose.secure.yaml adds TLS, passwords and roles.

name: deucalion

x-node: &node
  image: deucalion:${DEUCALION_VERSION:-latest}
  pull_policy: never # the "key" service builds the image
  restart: unless-stopped
  depends_on: {key: {condition: service_completed_successfully}}
  stop_grace_period: 2m # a graceful shutdown takes up to 90 s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck:
    test: [CMD, /bin/deucalion, healthcheck]
    interval: 5s
    timeout: 3s
    retries: 3
    start_period: 720h # ends with the first success; a catch-up grows with the data

services:
  key:
    <<: *node
    # Only one service builds the image, because parallel builds of one tag can fail with "already
    # exists" (docker/buildx#3576).
    build:
      context: ../..
      dockerfile: deploy/docker/Dockerfile
      target: ${DEUCALION_TARGET:-release} # for "prebuilt", see "make image"
      args:
        VERSION: ${DEUCALION_VERSION:-} # empty selects the file VERSION
    command: [keygen, /data/cluster.key] # /data is writable by the image's user
    restart: "no"
    depends_on: {}
    healthcheck: {disable: true}
    network_mode: none
    volumes: ["key:/data"]
  node1:
    <<: *node
    command:
    - --config.file=/etc/prometheus/prometheus.yml
    - --storage.tsdb.path=/data
    - --web.enable-lifecycle
    - --web.enable-remote-write-receiver
    - --web.external-url=${DEUCALION_URL:-http://localhost:9090/}
    - --node.id=node1
    - --cluster.listen-address=${DEUCALION_CLUSTER_NET:-172.30.90}.11:9190
    - --cluster.advertise-address=${DEUCALION_CLUSTER_NET:-172.30.90}.11:9190
    - --cluster.key-file=/key/cluster.key
    - --cluster.bootstrap-expect=3
    - --cluster.peer=${DEUCALION_CLUSTER_NET:-172.30.90}.12:9190
    - --cluster.peer=${DEUCALION_CLUSTER_NET:-172.30.90}.13:9190
    volumes:
    - node1:/data
    - key:/key:ro
    - ./prometheus:/etc/prometheus:ro
    - ../prometheus:/etc/deucalion/rules:ro
    networks:
      cluster: {ipv4_address: "${DEUCALION_CLUSTER_NET:-172.30.90}.11"}
      client: {ipv4_address: "${DEUCALION_CLIENT_NET:-172.30.91}.11"}
    ports: ["${DEUCALION_BIND:-127.0.0.1}:9091:9090"]
  node2:
    <<: *node
    command:
    - --config.file=/etc/prometheus/prometheus.yml
    - --storage.tsdb.path=/data
    - --web.enable-lifecycle
    - --web.enable-remote-write-receiver
    - --web.external-url=${DEUCALION_URL:-http://localhost:9090/}
    - --node.id=node2
    - --cluster.listen-address=${DEUCALION_CLUSTER_NET:-172.30.90}.12:9190
    - --cluster.advertise-address=${DEUCALION_CLUSTER_NET:-172.30.90}.12:9190
    - --cluster.key-file=/key/cluster.key
    - --cluster.bootstrap-expect=3
    - --cluster.peer=${DEUCALION_CLUSTER_NET:-172.30.90}.11:9190
    - --cluster.peer=${DEUCALION_CLUSTER_NET:-172.30.90}.13:9190
    volumes:
    - node2:/data
    - key:/key:ro
    - ./prometheus:/etc/prometheus:ro
    - ../prometheus:/etc/deucalion/rules:ro
    networks:
      cluster: {ipv4_address: "${DEUCALION_CLUSTER_NET:-172.30.90}.12"}
      client: {ipv4_address: "${DEUCALION_CLIENT_NET:-172.30.91}.12"}
    ports: ["${DEUCALION_BIND:-127.0.0.1}:9092:9090"]
  node3:
    <<: *node
    command:
    - --config.file=/etc/prometheus/prometheus.yml
    - --storage.tsdb.path=/data
    - --web.enable-lifecycle
    - --web.enable-remote-write-receiver
    - --web.external-url=${DEUCALION_URL:-http://localhost:9090/}
    - --node.id=node3
    - --cluster.listen-address=${DEUCALION_CLUSTER_NET:-172.30.90}.13:9190
    - --cluster.advertise-address=${DEUCALION_CLUSTER_NET:-172.30.90}.13:9190
    - --cluster.key-file=/key/cluster.key
    - --cluster.bootstrap-expect=3
    - --cluster.peer=${DEUCALION_CLUSTER_NET:-172.30.90}.11:9190
    - --cluster.peer=${DEUCALION_CLUSTER_NET:-172.30.90}.12:9190
    volumes:
    - node3:/data
    - key:/key:ro
    - ./prometheus:/etc/prometheus:ro
    - ../prometheus:/etc/deucalion/rules:ro
    networks:
      cluster: {ipv4_address: "${DEUCALION_CLUSTER_NET:-172.30.90}.13"}
      client: {ipv4_address: "${DEUCALION_CLIENT_NET:-172.30.91}.13"}
    ports: ["${DEUCALION_BIND:-127.0.0.1}:9093:9090"]

  haproxy:
    image: haproxy:3.0-alpine
    restart: unless-stopped
    environment:
      DEUCALION_LISTEN: ":9090"
      DEUCALION_MONITORING: ":8404"
      DEUCALION_NODE1: ${DEUCALION_CLIENT_NET:-172.30.91}.11:9090
      DEUCALION_NODE2: ${DEUCALION_CLIENT_NET:-172.30.91}.12:9090
      DEUCALION_NODE3: ${DEUCALION_CLIENT_NET:-172.30.91}.13:9090
    volumes: ["./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"]
    networks: [client]
    ports: ["${DEUCALION_BIND:-127.0.0.1}:9090:9090", "${DEUCALION_BIND:-127.0.0.1}:8404:8404"]

  node-exporter:
    image: prom/node-exporter:v1.13.1
    command: [--path.rootfs=/host]
    restart: unless-stopped
    volumes: ["/:/host:ro"] # Docker Desktop and WSL reject the option rslave
    networks: [client]

  alertmanager:
    image: prom/alertmanager:v0.35.1
    command: [--config.file=/etc/alertmanager/alertmanager.yml, --storage.path=/alertmanager, "--web.external-url=http://localhost:9094/"]
    restart: unless-stopped
    volumes: ["alertmanager:/alertmanager", "./alertmanager:/etc/alertmanager:ro"]
    networks: [client]
    ports: ["${DEUCALION_BIND:-127.0.0.1}:9094:9093"]

  grafana:
    image: grafana/grafana:12.4.3
    restart: unless-stopped
    environment:
      GF_SECURITY_ADMIN_PASSWORD: ${GRAFANA_PASSWORD:-admin}
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
    volumes:
    - grafana:/var/lib/grafana
    - ./grafana/datasources:/etc/grafana/provisioning/datasources:ro
    - ./grafana/dashboards:/etc/grafana/provisioning/dashboards:ro
    - ../grafana:/etc/grafana/dashboards:ro
    networks: [client]
    ports: ["${DEUCALION_BIND:-127.0.0.1}:3000:3000"]

networks:
  cluster:
    internal: true
    ipam: {config: [{subnet: "${DEUCALION_CLUSTER_NET:-172.30.90}.0/24"}]}
  client:
    ipam: {config: [{subnet: "${DEUCALION_CLIENT_NET:-172.30.91}.0/24"}]}

# A project that was created with 0.9.0 or earlier also needs compose.old-volumes.yaml.
volumes:
  key:
  node1:
  node2:
  node3:
  alertmanager:
  grafana:
