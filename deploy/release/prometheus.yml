# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Example configuration, in the same format as Prometheus's. Use the same file on all nodes.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

# Each node scrapes itself.
scrape_configs:
- job_name: deucalion
  static_configs: [{targets: ['localhost:9090']}]
