// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// maxEdits bounds an editLog. Beyond it, the oldest edits seem larger than they were.
const maxEdits = 1024

// Edit is a delete or an import, which can change samples below the AppendHorizon.
type Edit struct {
	Index uint64
	Range entry.TimeRange
	// DeletedAt is the local time just before this node applied a delete. It is zero for other edits.
	DeletedAt time.Time
}

// EditsSince returns edits that cover all deletes and imports after a log index. Retention does not
// count as an edit.
func (f *FSM) EditsSince(index uint64) []Edit {
	f.local.edits.mu.Lock()
	defer f.local.edits.mu.Unlock()
	var out []Edit
	for _, e := range f.local.edits.list {
		if e.Index > index {
			out = append(out, e)
		}
	}
	return out
}

// editLog holds the edits that this process has applied. It is not part of the replicated state.
type editLog struct {
	mu   sync.Mutex
	list []Edit // Sorted by index.
}

func (l *editLog) add(e Edit) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.list) == maxEdits {
		a, b := l.list[0], l.list[1]
		both := entry.TimeRange{Mint: min(a.Range.Mint, b.Range.Mint), Maxt: max(a.Range.Maxt, b.Range.Maxt)}
		l.list = slices.Replace(l.list, 0, 2, Edit{Index: b.Index, Range: both})
	}
	l.list = append(l.list, e)
}

// restoreEdits replaces the edits with one that stands for all edits in a restored snapshot.
func (f *FSM) restoreEdits() {
	lastImport, _, _ := kv.LastImport.Get(f)
	newest := max(lastImport, f.replicated.deletes.newest.Load())
	f.local.edits.mu.Lock()
	defer f.local.edits.mu.Unlock()
	f.local.edits.list = []Edit{{Index: newest, Range: entry.TimeRange{Mint: math.MinInt64, Maxt: math.MaxInt64}}}
}
