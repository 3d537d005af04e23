// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package identity

// New is the former name of [IsNew].
//
// Deprecated: Use IsNew.
func New(raft string) bool { return IsNew(raft) }

// NoteCluster is the former name of [SaveCluster].
//
// Deprecated: Use SaveCluster.
func NoteCluster(raft, id string) error { return SaveCluster(raft, id) }
