# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# The configuration of one of two shards. run.sh fills in the shard's number, 0 or 1.
global:
  scrape_interval: 5s
  external_labels: {shard: "@SHARD@"}
scrape_configs:
- job_name: example
  file_sd_configs: [{files: [../targets.yml]}]
  # Every job needs these rules, or else both shards scrape its targets and sums count them twice.
  relabel_configs:
  - {action: hashmod, source_labels: [__address__], modulus: 2, target_label: __tmp_hash}
  - {action: keep, source_labels: [__tmp_hash], regex: "@SHARD@"}
