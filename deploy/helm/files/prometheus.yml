global:
  scrape_interval: 15s
  evaluation_interval: 15s
  {{- if .Values.objstore }}
  external_labels: {cluster: {{ .Release.Namespace }}-{{ include "deucalion.fullname" . }}} # identifies this cluster's blocks in object storage
  {{- end }}
rule_files: [rules.yml, discovery-alerts.yml{{ if include "deucalion.clusterAlerts" . }}, deucalion-alerts.yml{{ end }}]
scrape_configs:
# Scrape all nodes under one job, as the dashboard and the alerting rules expect.
- job_name: deucalion
  {{- with include "deucalion.routePrefix" . }}
  metrics_path: {{ . }}/metrics
  {{- end }}
  {{- $web := .Values.web }}
  {{- if $web.tlsSecret }}
  scheme: https
  tls_config: {ca_file: /etc/tls/ca.crt, server_name: {{ include "deucalion.serverName" . }}}
  {{- end }}
  {{- if $web.scrapeSecret }}
  basic_auth: {username_file: /etc/scrape/username, password_file: /etc/scrape/password}
  {{- end }}
  kubernetes_sd_configs:
  - role: pod
    namespaces: {own_namespace: true}
    selectors: [{role: pod, label: app.kubernetes.io/name={{ include "deucalion.name" . }}}]
  relabel_configs:
  - {source_labels: [__meta_kubernetes_pod_name], action: keep, regex: '{{ include "deucalion.fullname" . }}-[0-9]+'}
  - {source_labels: [__meta_kubernetes_pod_container_name], action: keep, regex: deucalion}
  - {source_labels: [__meta_kubernetes_pod_container_port_name], action: keep, regex: http}
  - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
  - {source_labels: [__meta_kubernetes_pod_node_name], target_label: node}
  # Use the pod name, which is stable, instead of the address.
  - {source_labels: [__meta_kubernetes_pod_name], target_label: instance}
