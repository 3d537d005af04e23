// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package admin tests the admin operations on a real three-node cluster: deletion, tombstone
// cleanup, snapshots and imports. Each operation is sent to a follower and verified on every node,
// also after restarts. The package also tests the series limit and the behavior without quorum.
package admin
