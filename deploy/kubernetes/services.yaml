# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# The Service for clients. It routes to ready nodes only. While no node has a quorum, the remaining
# nodes count as ready.
apiVersion: v1
kind: Service
metadata:
  name: deucalion
spec:
  type: ClusterIP
  selector: {app.kubernetes.io/name: deucalion}
  ports:
  - {name: http, port: 9090, targetPort: http}
---
# The headless Service for peer discovery. It includes nodes that are not ready, because a node
# cannot become ready without its peers.
apiVersion: v1
kind: Service
metadata:
  name: deucalion-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: deucalion}
  ports:
  - {name: cluster, port: 9190, targetPort: cluster}
