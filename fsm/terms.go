// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"encoding/binary"
	"slices"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

// Terms returns the first entry of each recent Raft term, with a hash of the log up to it. Nodes
// compare them to detect divergence. The result covers at least the terms that began up to Applied.
func (f *FSM) Terms() snapshot.Terms { return *f.replicated.terms.list.Load() }

// termHashes keeps a running hash of all applied entries, and records its value at the start of
// each term. All nodes start it at the same settings entry. See convertState.
type termHashes struct {
	sum  uint64                         // 0 until hashing starts. Used only by the apply goroutine.
	list atomic.Pointer[snapshot.Terms] // Copied on write.
}

// initialTermSum is the value with which all nodes start the running hash.
const initialTermSum = 1

func (t *termHashes) reset(sum uint64, list snapshot.Terms) {
	t.sum = sum
	t.list.Store(&list)
}

// add folds the applied entry b into the hash. It must be called from the apply goroutine.
func (t *termHashes) add(index, term uint64, b []byte) {
	if t.sum == 0 {
		return
	}
	buf := binary.LittleEndian.AppendUint64(make([]byte, 0, 32), t.sum)
	buf = binary.LittleEndian.AppendUint64(buf, index)
	buf = binary.LittleEndian.AppendUint64(buf, term)
	buf = append(buf, b[len(b)-entry.SumBytes:]...) // The entry's checksum stands in for its content.
	t.sum = xxhash.Sum64(buf)
	if list := *t.list.Load(); entry.KindOf(b) == entry.KindNoop && term > list.Newest().Term {
		kept := slices.Clone(list[max(0, len(list)+1-snapshot.MaxTerms):])
		list = append(kept, snapshot.Term{Index: index, Term: term, Sum: t.sum})
		t.list.Store(&list)
	}
}
