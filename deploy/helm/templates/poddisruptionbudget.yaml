# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Makes a drain wait until the previously evicted pod is ready again.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {app.kubernetes.io/name: {{ .Release.Name }}}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}}
