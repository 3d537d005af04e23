# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Replaces prometheus.yml in ../kubernetes/configmap.yaml, and adds the roles.
apiVersion: v1
kind: ConfigMap
metadata:
  name: deucalion
data:
  prometheus.yml: |
    global:
      scrape_interval: 15s
      evaluation_interval: 15s
    rule_files: [rules.yml, discovery-alerts.yml, deucalion-alerts.yml]
    scrape_configs:
    # Scrape all nodes under one job, as the dashboard and the alerting rules expect.
    - job_name: deucalion
      scheme: https
      tls_config: {ca_file: /etc/tls/ca.crt, server_name: deucalion}
      basic_auth: {username_file: /etc/scrape/username, password_file: /etc/scrape/password}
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
  roles.yml: |
    users:
      admin: [admin]
      backup: [backup]
      grafana: [read]
      monitor: [read]
      sender: [write]
