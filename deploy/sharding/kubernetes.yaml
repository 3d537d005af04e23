# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Thanos Query and Thanos Ruler over two shards of the Prometheus Operator; see README.md. Each
# shard needs a Service. The guard is a sidecar, so that clients cannot reach Thanos Query without
# it.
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
        - --query.default-evaluation-interval=30s # The Operator's default for evaluationInterval.
        - --http-address=127.0.0.1:10903
        - --grpc-address=127.0.0.1:10901
        - --endpoint-strict=shard-0.monitoring.svc:9090
        - --endpoint-strict=shard-1.monitoring.svc:9090
        - --endpoint=dns+thanos-ruler-operated.monitoring.svc:10901 # Lists the global rules and alerts.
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
---
apiVersion: v1
kind: Service
metadata: {name: thanos-query, namespace: monitoring}
spec:
  selector: {app: thanos-query}
  ports: [{name: web, port: 10902}]
---
# The Thanos Query for global rules, which hides all external labels.
apiVersion: apps/v1
kind: Deployment
metadata: {name: thanos-query-rules, namespace: monitoring}
spec:
  replicas: 2
  selector: {matchLabels: {app: thanos-query-rules}}
  template:
    metadata: {labels: {app: thanos-query-rules}}
    spec:
      volumes: [{name: guard, configMap: {name: guard}}]
      containers:
      - name: thanos
        image: quay.io/thanos/thanos:v0.42.4
        args:
        - query
        - --query.mode=local
        - --query.replica-label=shard
        - --query.replica-label=prometheus
        - --no-query.partial-response
        - --query.default-evaluation-interval=30s # The Operator's default for evaluationInterval.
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
---
apiVersion: v1
kind: Service
metadata: {name: thanos-query-rules, namespace: monitoring}
spec:
  selector: {app: thanos-query-rules}
  ports: [{name: web, port: 10902}]
---
apiVersion: monitoring.coreos.com/v1
kind: ThanosRuler
metadata: {name: global, namespace: monitoring}
spec:
  image: quay.io/thanos/thanos:v0.42.4
  version: v0.42.4
  ruleNamespaceSelector: {}
  ruleSelector:
    matchExpressions: [{key: evaluate-in, operator: NotIn, values: [shards]}]
  queryEndpoints: [thanos-query-rules.monitoring.svc:10902]
  alertmanagersUrl: [dns+http://alertmanager-operated.monitoring.svc:9093]
  labels: {prometheus: monitoring/k8s} # The external labels for alerts.
  remoteWrite:
  - url: http://shard-0.monitoring.svc:9090/api/v1/write
    sendNativeHistograms: true
    queueConfig: {batchSendDeadline: 1s}
    # As in ruler.yml. The Ruler's own labels would keep it from restoring the state of its alerts.
    writeRelabelConfigs:
    - {action: labelmap, regex: shard, replacement: source_shard}
    - {action: labeldrop, regex: shard|prometheus|thanos_ruler_replica}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {name: sharding, namespace: monitoring}
spec:
  groups:
  - name: sharding
    interval: 1m
    rules:
    - alert: SeriesInSeveralShards
      expr: |
        count by (metric) (count without (shard) (
          label_replace({__name__=~"up|.+:.+", __ignore_usage__=""}, "metric", "$1", "__name__", "(.+)")
        ) > 1)
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: Several shards have the same series of {{ $labels.metric }}, and global rules see only one.
        description: Record it in a global rule, or add a label that differs between the shards. For up, check the hashmod rules.
