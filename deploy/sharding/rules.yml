# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Global rules for Thanos Ruler. "max without (shard)" counts a target once while it moves to
# another shard.
groups:
- name: global
  interval: 5s
  partial_response_strategy: abort
  rules:
  - record: job:up:sum
    expr: sum by (job) (max without (shard) (up))
  - record: source_shard:up:count
    expr: count by (shard) (up)
  - alert: ManyTargetsDown
    expr: avg by (job) (max without (shard) (up)) < 0.9
    for: 5s
    labels: {severity: warning}
    annotations:
      summary: More than 10% of the targets of job {{ $labels.job }} are down.
