# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# The fields to add to ../kubernetes-examples/operator.yaml for two shards. Each shard becomes a
# cluster of "replicas" nodes, and existing samples stay in the first shard.
apiVersion: monitoring.coreos.com/v1
kind: Prometheus
metadata: {name: k8s, namespace: monitoring}
spec:
  shards: 2
  externalLabels: {shard: $(SHARD)}
  enableRemoteWriteReceiver: true # For the results of global rules.
  ruleSelector: {matchLabels: {evaluate-in: shards}}
