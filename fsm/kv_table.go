// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/deucaliondb/deucalion/internal/kv"
)

// Value returns the value of a key in the replicated key-value store, or nil if the key does not
// exist. The caller must not modify the result.
func (f *FSM) Value(key string) []byte { return f.values.Value(key) }

// Values returns a consistent view of the keys that start with prefix. The caller owns the map, but
// must not modify the values.
func (f *FSM) Values(prefix string) map[string][]byte { return f.values.Values(prefix) }

// Changed implements kv.Watcher.
func (f *FSM) Changed(prefix string) <-chan struct{} { return f.values.changed(prefix) }

// kvTable is this node's copy of the replicated key-value store. Package kv declares its keys. Any
// goroutine may read it, but only the apply goroutine writes it.
type kvTable struct {
	mu      sync.RWMutex
	byKey   kv.Snapshot
	watches []kvWatch // At most one for each prefix.
}

// kvWatch holds a channel to close at the next change of a key with the prefix.
type kvWatch struct {
	prefix string
	done   chan struct{}
}

func (t *kvTable) changed(prefix string) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, w := range t.watches {
		if w.prefix == prefix {
			return w.done
		}
	}
	w := kvWatch{prefix, make(chan struct{})}
	t.watches = append(t.watches, w)
	return w.done
}

// notifyLocked ends the watches that cover key.
func (t *kvTable) notifyLocked(key string) {
	t.watches = slices.DeleteFunc(t.watches, func(w kvWatch) bool {
		covered := strings.HasPrefix(key, w.prefix)
		if covered {
			close(w.done)
		}
		return covered
	})
}

// Value implements kv.Reader.
func (t *kvTable) Value(key string) []byte {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.byKey[key]
}

// Values implements kv.Reader.
func (t *kvTable) Values(prefix string) map[string][]byte {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.byKey.Values(prefix)
}

// put atomically applies encoded changes. A nil value deletes its key.
func (t *kvTable) put(changes map[string][]byte) {
	if len(changes) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for key, v := range changes {
		if v == nil {
			delete(t.byKey, key)
		} else {
			t.byKey[key] = v
		}
		t.notifyLocked(key)
	}
}

// apply atomically applies changes that the state machine makes itself.
func (t *kvTable) apply(changes kv.Changes) {
	encoded, err := changes.Encoded()
	if err != nil {
		panic(err) // The codecs of the state machine's own keys cannot fail.
	}
	t.put(encoded)
}

func (t *kvTable) copy() map[string][]byte {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return maps.Clone(t.byKey)
}

// reset atomically replaces the contents of the table. It takes ownership of all.
func (t *kvTable) reset(all map[string][]byte) {
	if all == nil {
		all = map[string][]byte{}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.byKey = all
	for _, w := range t.watches {
		close(w.done)
	}
	t.watches = nil
}
