# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

image:
  repository: deucalion
  tag: "" # defaults to the chart's appVersion

# Number of nodes: 3 or 5.
replicas: 3

# GOMEMLIMIT is derived from the memory limit.
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 4Gi}

storage:
  size: 50Gi
  className: "" # defaults to the default storage class

# How long to keep samples, such as 30d. If empty, the server's default applies.
retention: ""

# Name of an existing Secret whose objstore.yml entry configures long-term storage. If you also set
# config, it must define external_labels.
objstore: ""

# Name of an existing Secret whose cluster.key entry holds the cluster key. If empty, the chart
# creates the Secret and the nodes generate the key.
keySecret: ""

# Additional flags for every node.
extraArgs: []

# The contents of prometheus.yml and rules.yml. If empty, the files in files/ are used. Changes are
# reloaded without a restart.
config: ""
rules: ""

# Creates a ServiceMonitor, so that a separate Prometheus managed by the Operator scrapes the nodes.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}
