# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# The fields of operator.yaml, as values of the chart kube-prometheus-stack. Copy them into your
# values. See docs/how-to/kubernetes.md.
prometheus:
  prometheusSpec:
    image: {registry: registry.example.com, repository: deucalion, tag: 0.10.0-dev}
    version: v3.16.0
    replicas: 3
    replicaExternalLabelNameClear: true
    secrets: [deucalion]
    additionalArgs:
    - {name: cluster.kubernetes}
    - {name: cluster.key-file, value: /etc/prometheus/secrets/deucalion/cluster.key}
    containers:
    - {name: prometheus, env: [{name: DEUCALION_RESTART, value: exit}]}
