# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# The fields that make a Prometheus resource of the Prometheus Operator run Deucalion. Copy them
# into your resource, and keep its other fields. See docs/how-to/kubernetes.md.
#
#   - A network policy must not select the pods by statefulset.kubernetes.io/pod-name, which Cilium
#     ignores.
#   - With listenLocal, the Operator uses exec probes. maximumStartupDurationSeconds must then cover
#     the download of all data of a node, and the last pod stays unready without a quorum.
#   - To go down to one pod, change nothing else in that step. The nodes may not read their
#     StatefulSet, so they could not tell a removed pod from a replaced one.
#   - If you delete a broken pod during an update, check that it returns with the new template.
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
