// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package kv is the typed API of the replicated key-value store.
//
// The store is a small table in the state machine (package fsm). Components use it for state that
// must survive a leader change, such as upload positions and active alerts. Every node holds the
// whole table in memory and every snapshot contains it, so it is not suitable for bulk data.
//
// All keys are declared in registry.go, each as a handle that fixes its name and encoding: a [Key]
// for a single value, or a [Map] for a set of values under a common prefix. Other packages cannot
// create handles for further keys. If the Go type of a value belongs to a higher layer, the owner
// attaches that type to the registered handle with one of the Bind functions.
//
// Reads go through a [Reader] and see the local node's state, which may lag behind the leader.
// Writes are collected in [Changes] and committed atomically by a [Writer]:
//
//	var changes kv.Changes
//	kv.UploadPosition.Set(&changes, until)
//	kv.HistoryUploading.Delete(&changes, blockID)
//	err := writer.Put(ctx, term, changes)
package kv

import (
	"context"
	"errors"
	"strings"
)

// Reader reads encoded values. It is implemented by *fsm.FSM and by Snapshot. Callers must not
// modify the returned byte slices.
type Reader interface {
	// Value returns the value of key, or nil if the key does not exist.
	Value(key string) []byte
	// Values returns a consistent view of all keys that start with prefix. The caller owns the map.
	Values(prefix string) map[string][]byte
}

// Watcher signals changes of the local node's state. It is implemented by *fsm.FSM.
type Watcher interface {
	// Changed returns a channel that is closed when a key with the given prefix may have changed.
	// Call it before reading the keys, so that no change is missed.
	Changed(prefix string) <-chan struct{}
}

// Unfenced is the term of a write that is valid under any leader.
const Unfenced uint64 = 0

// ErrTermOver is returned for a write whose fencing term is over.
var ErrTermOver = errors.New("write rejected because the leader's term is over")

// Writer commits changes to the store.
type Writer interface {
	// Put commits changes atomically, as one log entry. It does nothing if changes is empty.
	//
	// Unless term is Unfenced, it is a fencing term: the changes take effect only if they are
	// committed in that Raft term, and Put otherwise fails with ErrTermOver. This prevents a
	// deposed leader from overwriting the state of its successor.
	//
	// Put returns once the leader has applied the entry, so the leader can read its own writes. A
	// follower may apply the entry later. After an error such as a timeout, the entry may or may
	// not be committed.
	Put(ctx context.Context, term uint64, changes Changes) error
}

// Snapshot is a Reader over a fixed set of encoded values, indexed by their full keys.
type Snapshot map[string][]byte

// Value implements Reader.
func (s Snapshot) Value(key string) []byte { return s[key] }

// Values implements Reader.
func (s Snapshot) Values(prefix string) map[string][]byte {
	out := map[string][]byte{}
	for key, value := range s {
		if strings.HasPrefix(key, prefix) {
			out[key] = value
		}
	}
	return out
}
