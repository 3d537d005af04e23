// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package syncorder checks the order of writes, syncs and renames.
//
// Real power cuts (test/robustness/power) rarely expose a missing directory sync, because ext4 and XFS commit
// their whole journal at any sync. These tests run under strace instead, together with the nodes
// that they start. They apply the system calls to a model of the weakest file system that POSIX
// allows, in which a change is durable only after a sync of that very file or directory. The trace
// includes the files of bbolt, raft-wal and TSDB, and needs no hooks in the product.
package syncorder
