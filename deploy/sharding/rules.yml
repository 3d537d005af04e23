# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Global rules for Thanos Ruler. Only an expression that names the shard label sees it.
groups:
- name: global
  interval: 5s
  partial_response_strategy: abort
  rules:
  - record: job:up:sum
    expr: sum by (job) (up)
  - record: source_shard:up:count
    expr: count by (shard) (up)
  - alert: ManyTargetsDown
    expr: avg by (job) (up) < 0.9
    for: 5s
    labels: {severity: warning}
    annotations:
      summary: More than 10% of the targets of job {{ $labels.job }} are down.
# Keep this group when you replace the examples above.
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
