# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# The variant of ../../prometheus/prometheus.yml for compose.secure.yaml.
#
# Shared by all three nodes. To apply a change, POST /-/reload to each node (see
# docs/how-to/compose.md). Do not send signals through the container engine: it treats any
# signal as a manual stop, and no longer restarts the node when it exits.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

# The rules from deploy/prometheus.
rule_files:
- /etc/deucalion/rules/deucalion-alerts.yml
- /etc/deucalion/rules/dead-mans-switch.yml

alerting:
  alertmanagers:
  - static_configs: [{targets: ['alertmanager:9093']}]

scrape_configs:
- job_name: deucalion
  scheme: https
  tls_config:
    ca_file: /etc/deucalion/secrets/ca.crt
    cert_file: /etc/deucalion/secrets/node.crt
    key_file: /etc/deucalion/secrets/node.key
  static_configs: [{targets: ['node1:9090', 'node2:9090', 'node3:9090']}]
- job_name: haproxy
  static_configs: [{targets: ['haproxy:8404']}]
- job_name: node
  static_configs: [{targets: ['node-exporter:9100']}]
- job_name: alertmanager
  static_configs: [{targets: ['alertmanager:9093']}]
- job_name: grafana
  static_configs: [{targets: ['grafana:3000']}]
