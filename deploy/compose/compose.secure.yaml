# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Adds TLS, passwords and roles to compose.yaml. Run this from this directory:
#
#   secure/setup.sh
#   export COMPOSE_FILE=compose.yaml:compose.secure.yaml DEUCALION_URL=https://localhost:9090/
#   docker compose up --build --detach
#
# Clients connect to HAProxy with TLS and a password. The nodes require a client certificate, and
# secure/config/roles.yml says what each user and certificate may do. secure/secrets/clients has the
# passwords, the certificate operator.crt with the role admin, and a file for each of them:
#
#   deucalion peers --url=https://localhost:9090 --http.config.file=secure/secrets/clients/admin.yml

x-node: &node
  # Compose appends the command of compose.yaml to these flags.
  entrypoint:
  - /bin/prometheus
  - --web.config.file=/etc/deucalion/secrets/web.yml
  - --web.roles.file=/etc/prometheus/roles.yml
  - --web.public-health-checks
  - --web.enable-admin-api
  healthcheck:
    test: [CMD, /bin/deucalion, healthcheck, "--url=https://localhost:9090/-/ready", --http.config.file=/etc/deucalion/secrets/http.yml]
  volumes:
  - ./secure/config:/etc/prometheus:ro
  - ./secure/secrets/node:/etc/deucalion/secrets:ro

services:
  node1: *node
  node2: *node
  node3: *node

  haproxy:
    environment:
      DEUCALION_LISTEN_CERT: /etc/deucalion/secrets/haproxy.pem
      DEUCALION_NODE_CA: /etc/deucalion/secrets/ca.crt
      DEUCALION_NODE_NAME: deucalion
      DEUCALION_NODE_CLIENT_CERT: /etc/deucalion/secrets/haproxy.pem
    volumes: ["./secure/secrets/haproxy:/etc/deucalion/secrets:ro"]

  grafana:
    volumes:
    - ./secure/datasources:/etc/grafana/provisioning/datasources:ro
    - ./secure/secrets/grafana:/etc/deucalion/secrets:ro
