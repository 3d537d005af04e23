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
    rule_files: [rules.yml, discovery-alerts.yml]
    scrape_configs:
    # Scrape all nodes under one job, as the dashboard and the alerting rules expect.
    - job_name: deucalion
      kubernetes_sd_configs:
      - role: pod
        namespaces: {own_namespace: true}
        selectors: [{role: pod, label: app.kubernetes.io/name=deucalion}]
      relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_container_name], action: keep, regex: deucalion}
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
  discovery-alerts.yml: |
    groups:
    - name: deucalion-discovery
      rules:
      - alert: DeucalionKubernetesDiscoveryFailing
        # Nodes that may not list pods cannot find themselves either, so their counter is not scraped.
        expr: sum by (job) (increase(prometheus_sd_kubernetes_failures_total{job="deucalion"}[5m])) > 0 or absent(up{job="deucalion"})
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'Kubernetes service discovery is failing, so targets or Alertmanagers may be missing.'
          description: 'The usual cause is a missing permission. Search the log of a node for "forbidden".'
          runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionkubernetesdiscoveryfailing
