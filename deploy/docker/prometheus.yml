# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# The image's default configuration, in which the node scrapes itself.
scrape_configs:
- job_name: deucalion
  static_configs: [{targets: ['localhost:9090']}]
