# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Grafana sees the nodes behind the load balancer as one Prometheus. Its user can only read.
apiVersion: 1
datasources:
- name: Deucalion
  uid: deucalion
  type: prometheus
  access: proxy
  url: https://haproxy:9090
  isDefault: true
  basicAuth: true
  basicAuthUser: grafana
  jsonData:
    prometheusType: Prometheus
    httpMethod: POST
    timeInterval: 15s
    tlsAuthWithCACert: true
  secureJsonData:
    basicAuthPassword: $__file{/etc/deucalion/secrets/grafana.password}
    tlsCACert: $__file{/etc/deucalion/secrets/ca.crt}
