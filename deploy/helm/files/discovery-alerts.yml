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
      #> Search the log of a node for `forbidden`, and allow the nodes to `list` and `watch` that
      #> resource, with Helm in `rbac.extraClusterRules`. No restart is needed.
      description: 'The usual cause is a missing permission. Search the log of a node for "forbidden".'
      #> If the log has no such line, check the API server. `up == 0` cannot fire for missing
      #> targets.
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucalionkubernetesdiscoveryfailing
