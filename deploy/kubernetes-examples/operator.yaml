# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# The fields that make a Prometheus resource of the Prometheus Operator run Deucalion. Copy them
# into your resource, and keep its other fields. See docs/how-to/kubernetes.md.
apiVersion: monitoring.coreos.com/v1
kind: Prometheus
metadata: {name: k8s, namespace: monitoring}
spec:
  image: registry.example.com/deucalion:0.10.0-dev
  version: v3.16.0 # The Prometheus version for which the Operator generates flags.
  replicas: 3
  replicaExternalLabelName: ""
  secrets: [deucalion]
  additionalArgs:
  - {name: cluster.kubernetes}
  - {name: cluster.key-file, value: /etc/prometheus/secrets/deucalion/cluster.key}
  containers:
  - {name: prometheus, env: [{name: DEUCALION_RESTART, value: exit}]}
