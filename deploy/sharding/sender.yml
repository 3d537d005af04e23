# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# The configuration of a sender that divides its samples among the shards. run.sh repeats the
# remote_write section for each shard, and sets the modulus to the number of shards.
global:
  scrape_interval: 5s
scrape_configs:
- job_name: pushed
  file_sd_configs: [{files: [pushed.yml]}]
remote_write:
- name: shard@SHARD@
  url: http://@ADDRESS@/api/v1/write
  send_native_histograms: true
  queue_config: {batch_send_deadline: 1s}
  # Hash only the target's labels, because joins and rules need all its series in one shard.
  write_relabel_configs:
  - {action: hashmod, source_labels: [job, instance], modulus: 2, target_label: __tmp_hash}
  - {action: keep, source_labels: [__tmp_hash], regex: "@SHARD@"}
  - {action: labeldrop, regex: __tmp_hash}
  # The external label would replace a metric's own shard label, and so merge its series.
  - {action: labelmap, regex: shard, replacement: exported_shard}
  - {action: labeldrop, regex: shard}
