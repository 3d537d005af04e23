// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// maxElections limits the length of the election history.
const maxElections = 64

// Elections is the history of the latest leader changes that this node has seen since it started.
// Safe for concurrent use.
type Elections struct {
	mu   sync.Mutex // Protects seen.
	seen []protocol.Election
}

// Record records an election unless it repeats the previous one. Times never decrease.
func (e *Elections) Record(at time.Time, term uint64, leader string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if n := len(e.seen); n > 0 {
		last := e.seen[n-1]
		if last.Leader == leader && (last.Term == term || leader == "") {
			return
		}
		if at.Before(last.Time) {
			at = last.Time
		}
	} else if leader == "" {
		return // The node has not seen a leader yet.
	}
	e.seen = append(e.seen, protocol.Election{Time: at.UTC(), Term: term, Leader: leader})
	e.seen = e.seen[max(0, len(e.seen)-maxElections):]
}

// List returns a copy of the history, oldest first.
func (e *Elections) List() []protocol.Election {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.seen)
}
