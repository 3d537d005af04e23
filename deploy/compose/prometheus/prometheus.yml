# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# The same on all three nodes. A change takes effect with POST /-/reload on each (docs/how-to/docker-compose.md). No signals
# through the engine: it takes any for a stop by hand, and does not start the node again when that ends.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

# Those of deploy/prometheus. alerts.yml is here so that there is something to see; in earnest a Prometheus outside the cluster evaluates it.
rule_files:
- /etc/deucalion/rules/alerts.yml
- /etc/deucalion/rules/dead-mans-switch.yml

alerting:
  alertmanagers:
  - static_configs: [{targets: ['alertmanager:9093']}]

scrape_configs:
- job_name: deucalion
  static_configs: [{targets: ['node1:9090', 'node2:9090', 'node3:9090']}]
- job_name: haproxy
  static_configs: [{targets: ['haproxy:8404']}]
- job_name: node
  static_configs: [{targets: ['node-exporter:9100']}]
- job_name: alertmanager
  static_configs: [{targets: ['alertmanager:9093']}]
- job_name: grafana
  static_configs: [{targets: ['grafana:3000']}]
