# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Thanos Query over two shards of the Prometheus Operator; see docs/how-to/sharding.md. Each shard
# needs a Service. The guard is a sidecar, so that clients cannot reach Thanos Query without it.
apiVersion: v1
kind: Service
metadata: {name: shard-0, namespace: monitoring}
spec:
  selector: {operator.prometheus.io/name: k8s, operator.prometheus.io/shard: "0"}
  ports: [{name: web, port: 9090}]
---
apiVersion: v1
kind: Service
metadata: {name: shard-1, namespace: monitoring}
spec:
  selector: {operator.prometheus.io/name: k8s, operator.prometheus.io/shard: "1"}
  ports: [{name: web, port: 9090}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: thanos-query, namespace: monitoring}
spec:
  replicas: 2
  selector: {matchLabels: {app: thanos-query}}
  template:
    metadata: {labels: {app: thanos-query}}
    spec:
      volumes: [{name: guard, configMap: {name: guard}}]
      containers:
      - name: thanos
        image: quay.io/thanos/thanos:v0.42.4
        args:
        - query
        - --query.mode=distributed
        - --no-query.partial-response
        - --http-address=127.0.0.1:10903
        - --grpc-address=127.0.0.1:10901
        - --endpoint-strict=shard-0.monitoring.svc:9090
        - --endpoint-strict=shard-1.monitoring.svc:9090
      - name: guard
        image: haproxy:3.0-alpine
        args: [-f, /guard/guard.cfg]
        volumeMounts: [{name: guard, mountPath: /guard}]
        env:
        - {name: GUARD_LISTEN, value: ":10902"}
        - {name: GUARD_THANOS, value: "127.0.0.1:10903"}
        - {name: GUARD_SHARDS, value: "2"}
        - {name: GUARD_SCRIPT, value: /guard/guard.lua}
        readinessProbe: {httpGet: {port: 10902, path: "/api/v1/query?query=1"}, timeoutSeconds: 5}
