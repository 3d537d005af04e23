# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- include "deucalion.addDefaults" . }}
# Makes a drain wait until the previously evicted pod is ready again.
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "deucalion.metadata" (list .) }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "deucalion.nodeLabels" . }}
