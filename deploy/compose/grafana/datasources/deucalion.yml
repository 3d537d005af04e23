# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Grafana sees the nodes behind the load balancer as one Prometheus.
apiVersion: 1
datasources:
- name: Deucalion
  uid: deucalion
  type: prometheus
  access: proxy
  url: http://haproxy:9090
  isDefault: true
  jsonData:
    prometheusType: Prometheus
    httpMethod: POST
    timeInterval: 15s
