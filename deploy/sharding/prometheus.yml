# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# The configuration of one shard. run.sh fills in the shard's number, which starts at 0, and sets the
# modulus to the number of shards.
global:
  scrape_interval: 5s
  external_labels: {shard: "@SHARD@"}
scrape_configs:
- job_name: example
  file_sd_configs: [{files: [../targets.yml]}]
  # Every job needs these rules, or else all shards scrape its targets and sums are too high.
  relabel_configs:
  - {action: hashmod, source_labels: [__address__], modulus: 2, target_label: __tmp_hash}
  - {action: keep, source_labels: [__tmp_hash], regex: "@SHARD@"}
  # The external label would replace a metric's own shard label, and so merge its series.
  metric_relabel_configs:
  - {action: labelmap, regex: shard, replacement: exported_shard}
  - {action: labeldrop, regex: shard}
