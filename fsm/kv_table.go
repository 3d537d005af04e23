// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"

	"k8s.io/utils/third_party/forked/golang/btree"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

// Value returns the value of a key in the replicated key-value store, or nil if the key does not
// exist. The caller must not modify the result.
func (f *FSM) Value(key string) []byte { return f.replicated.values.Value(key) }

// Values returns a consistent view of the keys that start with prefix. The caller owns the map, but
// must not modify the values.
func (f *FSM) Values(prefix string) map[string][]byte { return f.replicated.values.Values(prefix) }

// Changed implements kv.Watcher.
func (f *FSM) Changed(prefix string) <-chan struct{} { return f.replicated.values.changed(prefix) }

// kvTable is this node's copy of the replicated key-value store. Package kv declares its keys. Any
// goroutine may read it, but only the apply goroutine writes it. The keys are ordered, so that
// reading a prefix does not visit the keys of every scrape target.
type kvTable struct {
	mu      sync.RWMutex
	byKey   map[string][]byte
	keys    *btree.BTree[string] // Those of byKey. Searching it for each scrape would be too slow.
	watches []kvWatch            // At most one for each prefix.
}

// kvTreeDegree is half the maximum number of children of a B-tree node.
const kvTreeDegree = 16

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
func (t *kvTable) Values(prefix string) map[string][]byte { return maps.Collect(t.scan(prefix)) }

// scan yields the keys that start with prefix and their values, in the order of the keys. The loop
// body must not use the table, because scan holds its lock.
func (t *kvTable) scan(prefix string) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		t.mu.RLock()
		defer t.mu.RUnlock()
		t.keys.AscendGreaterOrEqual(prefix, func(key string) bool {
			return strings.HasPrefix(key, prefix) && yield(key, t.byKey[key])
		})
	}
}

// put atomically applies encoded changes. A nil value deletes its key.
func (t *kvTable) put(changes map[string][]byte) {
	if len(changes) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for key, v := range changes {
		t.putLocked(key, v)
	}
}

func (t *kvTable) putLocked(key string, v []byte) {
	if v == nil {
		delete(t.byKey, key)
		t.keys.Delete(key)
	} else {
		t.byKey[key] = v
	}
	if len(t.byKey) > t.keys.Len() {
		t.keys.ReplaceOrInsert(key)
	}
	t.notifyLocked(key)
}

// setValue is a cheaper form of kvTable.apply for one value whose encoding is not empty.
func setValue[T any](t *kvTable, key kv.Key[T], value T) {
	encoded, err := key.Encode(value)
	if err != nil {
		panic(err) // See apply.
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.putLocked(key.Name(), encoded)
}

// apply atomically applies changes that the state machine makes itself.
func (t *kvTable) apply(changes kv.Changes) {
	encoded, err := changes.Encoded()
	if err != nil {
		panic(err) // The codecs of the state machine's own keys cannot fail.
	}
	t.put(encoded)
}

// copy returns all keys and values. It must be called from the apply goroutine.
func (t *kvTable) copy() map[string][]byte {
	return maps.Clone(t.byKey)
}

// reset atomically replaces the contents of the table. It takes ownership of the values in all.
func (t *kvTable) reset(all map[string][]byte) {
	byKey, keys := make(map[string][]byte, len(all)), btree.NewOrdered[string](kvTreeDegree)
	for key, value := range all {
		byKey[key] = slices.Clip(value) // The values may share a buffer, and recordLoneMarkers appends.
		keys.ReplaceOrInsert(key)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.byKey, t.keys = byKey, keys
	for _, w := range t.watches {
		close(w.done)
	}
	t.watches = nil
}
