# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Allows HTTP from anywhere. The cluster port, which also requires the key, is reachable only from
# the Deucalion pods.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: {app.kubernetes.io/name: {{ .Release.Name }}}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}}
  policyTypes: [Ingress]
  ingress:
  - ports:
    - {port: http}
  - from:
    - podSelector:
        matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}}
    ports:
    - {port: cluster}
