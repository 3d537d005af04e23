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

# TLS, passwords and roles on the HTTP port. See docs/how-to/kubernetes.md.
web:
  # Name of an existing Secret whose web.yml entry is passed to --web.config.file. The probes are
  # exempt from its passwords.
  configSecret: ""
  # Name of an existing Secret with tls.crt, tls.key and ca.crt, as cert-manager creates it. It is
  # mounted at /etc/tls, where web.yml must refer to it. Probes and scrapes then use HTTPS.
  tlsSecret: ""
  # A DNS name in that certificate, which scrapes verify. Defaults to the name of the release.
  serverName: ""
  # Name of an existing Secret with the username and password for scraping the nodes. The user needs
  # the role read.
  scrapeSecret: ""
  # The contents of the roles file. If empty, roles are not enforced.
  roles: ""

# Additional flags for every node. The probes, the default configuration and the ServiceMonitor
# follow a path prefix in --web.external-url or --web.route-prefix.
extraArgs: []

# Additional environment variables, as in a container's spec.
env: []
envFrom: []

# As in a pod's spec.
imagePullSecrets: []
nodeSelector: {}
tolerations: []

podAnnotations: {}
serviceAccount:
  annotations: {}

# Each key replaces that of the defaults in templates/_pod.tpl, and null removes it. By default, at
# most one pod runs on a machine, as user 65534, without privileges and with a read-only root.
affinity: {}
podSecurityContext: {}
securityContext: {}

# A deleted pod keeps running while the quorum needs it, for at most this time minus 90 seconds.
terminationGracePeriodSeconds: 600

# The contents of prometheus.yml and rules.yml. If empty, the files in files/ are used. Changes are
# reloaded without a restart.
config: ""
rules: ""

# Creates a ServiceMonitor, so that a separate Prometheus managed by the Operator scrapes the nodes.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}
