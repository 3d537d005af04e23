// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage"
)

// These constants repeat prefixes that package fsm/kv declares.
const (
	// HistoryPrefix is the prefix of all keys that describe long-term storage. A single call of
	// Values returns a consistent view of them.
	HistoryPrefix = "history/"
	// HistoryChange is the prefix of the keys of recorded changes. It is followed by the log index
	// as 16 hexadecimal digits.
	HistoryChange = HistoryPrefix + "change/"
)

const (
	// maxChanges and maxChangeBytes limit the recorded changes. Beyond them the oldest changes are
	// lost, so ChangesFull causes deletes to be rejected well before that.
	maxChanges     = 16384
	maxChangeBytes = 32 << 20
)

// Change is a delete or, if it has no selectors, an import, that long-term storage has to process.
type Change struct {
	Index uint64
	storage.Deletion
}

// ChangeKey returns the key of the change at a log index.
func ChangeKey(index uint64) string { return kv.HistoryChanges.Key(kv.HexID(index)).Name() }

// DecodeChange decodes a key that starts with HistoryChange, and its value.
func DecodeChange(key string, value []byte) (c Change, err error) {
	if c.Index, err = strconv.ParseUint(strings.TrimPrefix(key, HistoryChange), 16, 64); err != nil {
		return c, err
	}
	x, err := entry.Decode(entry.KindDelete, value, nil)
	if err != nil {
		return c, fmt.Errorf("decode %s: %w", key, err)
	}
	d := x.(entry.Delete)
	c.Deletion = storage.Deletion{Mint: d.Mint, Maxt: d.Maxt, Selectors: d.Selectors}
	return c, nil
}

// recordChange records a change for long-term storage. payload is that of a delete entry. It must
// be called before the change takes effect, so that a reader who sees the effect also sees the
// record.
func (f *FSM) recordChange(index uint64, payload []byte) {
	if f.legacy().lacksHistory || !kv.HistoryBlocks.Exists(f) {
		return
	}
	changes := map[string][]byte{ChangeKey(index): slices.Clone(payload)}
	count, bytes := f.recordedChanges()
	for key, oldest := range f.replicated.values.scan(HistoryChange) {
		fits := count < maxChanges && bytes+len(payload) <= maxChangeBytes
		if fits {
			break
		}
		changes[key] = nil
		count, bytes = count-1, bytes-len(oldest)
	}
	f.replicated.values.put(changes)
}

// recordedChanges returns the number and the total size of the recorded changes.
func (f *FSM) recordedChanges() (count, bytes int) {
	for _, payload := range f.replicated.values.scan(HistoryChange) {
		count, bytes = count+1, bytes+len(payload)
	}
	return count, bytes
}

// ChangesFull reports whether so many changes are waiting for long-term storage that further ones
// should be rejected.
func (f *FSM) ChangesFull() bool {
	count, bytes := f.recordedChanges()
	return count > maxChanges/2 || bytes > maxChangeBytes/2
}

// recordImportChange records the time range of an import as a change for long-term storage.
func (f *FSM) recordImportChange(index uint64, x entry.Import) {
	mint, maxt := int64(math.MaxInt64), int64(math.MinInt64)
	for _, b := range x.Blocks {
		mint, maxt = min(mint, b.MinTime), max(maxt, b.MaxTime-1)
	}
	if mint <= maxt {
		f.recordChange(index, EncodeImportChange(mint, maxt))
	}
}

// EncodeImportChange returns the encoded change for an import into [mint, maxt]. It states that any
// sample in that range may have changed.
func EncodeImportChange(mint, maxt int64) []byte {
	_, payload, err := entry.Open(entry.EncodeDelete(entry.Delete{Mint: mint, Maxt: maxt}))
	if err != nil {
		panic(fmt.Sprintf("cannot open a delete entry that was just encoded: %v", err))
	}
	return payload
}

// raiseHistoryKept records that the nodes have no samples before t, even though their retention
// would allow them.
func (f *FSM) raiseHistoryKept(t int64) {
	old, found, err := kv.HistoryKept.Get(f)
	recorded := found && err == nil
	if recorded && old < t {
		var changes kv.Changes
		kv.HistoryKept.Set(&changes, t)
		f.replicated.values.apply(changes)
	}
}
