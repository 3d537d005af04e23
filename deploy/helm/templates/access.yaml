# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- include "deucalion.addDefaults" . }}
{{- $name := include "deucalion.fullname" . }}
{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
{{ include "deucalion.metadata" (list . (pick .Values.serviceAccount "name" "annotations")) }}
{{- end }}
{{- if .Values.rbac.create }}
---
# Allows the nodes to discover pods in this namespace, to access the cluster key, and to tell a
# scale-down from a restart.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "deucalion.metadata" (list .) }}
rules:
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [{{ include "deucalion.keySecret" . | quote }}]
  verbs: [get, patch]
- apiGroups: [apps]
  resources: [statefulsets]
  resourceNames: [{{ quote $name }}]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "deucalion.metadata" (list .) }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ quote $name }}
subjects:
- kind: ServiceAccount
  name: {{ include "deucalion.serviceAccountName" . | quote }}
{{- end }}
