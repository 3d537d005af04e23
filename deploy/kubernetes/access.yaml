# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Allows the nodes to discover pods in this namespace and to access the cluster key.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: deucalion
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: deucalion
rules:
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [secrets]
  resourceNames: ["deucalion"]
  verbs: [get, patch]
# Tells a scale-down from a restart.
- apiGroups: [apps]
  resources: [statefulsets]
  resourceNames: [deucalion]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: deucalion
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: deucalion
subjects:
- kind: ServiceAccount
  name: deucalion
