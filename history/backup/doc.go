// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package backup copies the data of a cluster to object storage or a directory, and restores it.
//
// Several clusters may share a repository. All its objects are below backup/:
//
//	<name>.json            the manifest of a backup: its cluster, blocks, exemplars and rules
//	<ULID>/...             a block of two hours or two days, in the layout of package bucket
//	<name>.<n>.unfinished  the finished blocks of a running or interrupted backup (unfinished.go)
//	<name>.running         the blocks that a running backup uses (lease.go)
//	<name>.pruning         present while blocks are being removed (lease.go)
//	<name>.garbage         the blocks of a removed or abandoned backup (prune.go)
//
// The ULID of a block is a hash of its index and chunks, so backups share unchanged blocks, and
// every block can be checked for corruption.
//
// Queries never read a backup. The long-term storage that they read is maintained by package ship.
package backup
