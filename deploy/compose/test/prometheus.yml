# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# The nodes of compose.test.yaml scrape nothing, so the cluster holds only the samples of the test.
scrape_configs: []
