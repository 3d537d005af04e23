// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package diskspace monitors free disk space and decides when a node must stop writing.
//
// Other packages keep the disk from filling up, or end a shortage:
//
//	internal/lifecycle/diskbudget     grants free space to compactions, imports and catch-ups
//	cluster/internal/disk/blockspace  computes how much space the blocks may take
//	cluster/internal/disk/reserve     selects the log entries that a low disk still accepts
//	cluster/internal/disk/diskusage   lists what occupies the disk, for operators
//	cluster/internal/disk/reclaim     frees replaced blocks that snapshots and imports still link
//	cluster/internal/disk/leftover    keeps the files of an earlier process until they are replaced
//	cluster/internal/disk/rebuild     deletes an outdated state to make space for a catch-up
//	cluster/retention                 drops old samples on all nodes
package diskspace
