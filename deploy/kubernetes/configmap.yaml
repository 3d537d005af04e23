# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Shared by all nodes. Changes are reloaded automatically after about a minute
# (--config.auto-reload).
apiVersion: v1
kind: ConfigMap
metadata:
  name: deucalion
data:
  prometheus.yml: |
    global:
      scrape_interval: 15s
      evaluation_interval: 15s
    rule_files: [rules.yml]
    scrape_configs:
    # Scrape all nodes under one job, as the dashboard and the alerting rules expect.
    - job_name: deucalion
      kubernetes_sd_configs:
      - role: pod
        namespaces: {own_namespace: true}
        selectors: [{role: pod, label: app.kubernetes.io/name=deucalion}]
      relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_container_port_name], action: keep, regex: http}
      - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
      - {source_labels: [__meta_kubernetes_pod_node_name], target_label: node}
      # Use the pod name, which is stable, instead of the address.
      - {source_labels: [__meta_kubernetes_pod_name], target_label: instance}
  rules.yml: |
    # See deploy/prometheus/dead-mans-switch.yml. Load alerts.yml in an external Prometheus instead.
    groups:
    - name: deucalion-dead-mans-switch
      interval: 30s
      rules:
      - alert: DeucalionDeadMansSwitch
        expr: vector(1)
        labels:
          severity: none
        annotations:
          summary: 'This alert always fires.'
