# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Makes Thanos Ruler stateless: it writes its results to shard 0, whose address run.sh fills in.
remote_write:
- url: http://@ADDRESS@/api/v1/write
  send_native_histograms: true
  queue_config: {batch_send_deadline: 1s}
  # The external label of shard 0 would replace a shard label, which merges the results of all shards.
  write_relabel_configs:
  - {action: labelmap, regex: shard, replacement: source_shard} # "replace" crashes Thanos Ruler 0.42.
  - {action: labeldrop, regex: shard}
