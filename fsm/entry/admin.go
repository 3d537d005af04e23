// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import "encoding/binary"

// Clean is an entry that requests a tombstone cleanup. Its value is the task ID.
type Clean string

// EncodeClean returns an entry that makes every node rewrite its blocks that contain deleted
// samples. FSM.WaitTask(id) waits for the local node to finish.
func EncodeClean(id string) []byte { return seal(AppendString(newEntry(KindClean), id)) }

// Erase is an entry that follows a tombstone cleanup. It makes every node replace its Raft snapshots
// and truncate its log, because those still hold the deleted series.
type Erase struct {
	// Through is the log index up to which the state forgets its deletes. It is 0 while a member may
	// still need them.
	Through uint64
}

// EncodeErase returns the entry for x.
func EncodeErase(x Erase) []byte { return seal(binary.AppendUvarint(newEntry(KindErase), x.Through)) }

// UserSnapshot is an entry that makes every node write a snapshot of the state at the entry's index
// to <data>/snapshots/<Name>. FSM.WaitTask(ID) waits for the local node to finish.
type UserSnapshot struct {
	ID, Name string
	// Common restricts the snapshot to chunk encodings that every version of Prometheus and Thanos
	// can read, which drops start timestamps.
	Common bool
}

// EncodeUserSnapshot returns the entry for s.
func EncodeUserSnapshot(s UserSnapshot) []byte {
	k := KindUserSnapshot
	if s.Common {
		k = KindCompatibleSnapshot
	}
	return seal(AppendString(AppendString(newEntry(k), s.ID), s.Name))
}
