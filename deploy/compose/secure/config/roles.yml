# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Shared by all three nodes, which apply a change within a few seconds.
users:
  grafana: [read]
  sender: [write]
  backup: [backup]
  admin: [admin]
certificates:
  deucalion: [read] # The nodes scrape each other.
  operator: [admin] # For calls to a single node, such as /-/reload.
