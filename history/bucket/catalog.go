// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

// The code in catalog*.go is the replicated record of a cluster's long-term storage: the blocks in
// the bucket, their owners, the deletes that mask their samples, and the time ranges that still
// have to be uploaded. Queries use the catalog instead of a bucket listing, so that all nodes
// return the same results.
//
// The catalog lives in the replicated key-value store, in the namespace kv.History. Only the leader
// rewrites the block lists (see package shipper). Other nodes write separate keys, which the leader
// merges into the lists later.

import (
	"bytes"
	"math"
	"sync"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage"
)

// Catalog is an immutable snapshot of the catalog.
type Catalog struct {
	// Blocks are the blocks that queries read, sorted by time.
	Blocks []Block
	// Retired are the blocks that have a RemovalProof. They are not queried, and stay in the
	// catalog until they have been deleted from the bucket.
	Retired []Block
	// Added holds the IDs of the kv.HistoryAdded keys. Their blocks are already included in Blocks
	// and Retired.
	Added []ulid.ULID
	// Uploading identifies the blocks whose upload has begun but is not recorded as complete.
	// Suspects identifies the blocks that the leader has been asked to verify.
	Uploading, Suspects []ulid.ULID
	// Changes are the deletes and imports that the leader has not yet turned into Masks and Dirty
	// ranges. Both Changes and Masks are in log order.
	Changes []fsm.Change
	Masks   []Mask
	// InheritedMasks are the deletes of earlier clusters with the same external labels, except
	// those that an operator has discarded.
	InheritedMasks []Mask
	Review         Review
	LabelHistory   LabelHistory
	// Forgotten holds each Gap.Group that an operator has given up. Gaps omits those groups.
	Forgotten []string
	State
	// Kept is the time, in milliseconds, from which local storage has all samples of Mirror blocks.
	Kept int64
	// Cutoff is the retention cutoff of local storage, and First is the value that Kept would have
	// without it. Imports may have added local samples between Cutoff and First.
	First, Cutoff int64
	// Expiry is the retention policy, which hides samples in all blocks.
	Expiry *storage.Expiry
}

// CatalogOf returns the catalog in the state of f.
func CatalogOf(f *fsm.FSM) (Catalog, error) { return NewCatalogReader(f).Get() }

// CatalogReader reads the current catalog, and caches the decoded form until the catalog changes.
// It is safe for concurrent use.
type CatalogReader struct {
	fsm *fsm.FSM

	mu       sync.Mutex      // Guards the fields below.
	outdated <-chan struct{} // Closed once the catalog differs from values.
	values   kv.Snapshot
	decoded  Catalog
}

// NewCatalogReader returns a CatalogReader for the state of f.
func NewCatalogReader(f *fsm.FSM) *CatalogReader { return &CatalogReader{fsm: f} }

// Get returns the current catalog.
func (r *CatalogReader) Get() (Catalog, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	// Read the cutoff first. A range is recorded as uploaded before the cutoff passes it, so the
	// catalog then lists every range before the cutoff.
	cutoff := r.fsm.Cutoff()
	if err := r.refresh(); err != nil {
		return Catalog{}, err
	}
	c := r.decoded
	c.Cutoff, c.Kept, c.Expiry = cutoff, max(c.First, cutoff), r.fsm.Storage().Expiry()
	return c, nil
}

// refresh decodes the catalog if it has changed.
func (r *CatalogReader) refresh() error {
	select {
	case <-r.outdated:
	default:
		if r.outdated != nil {
			return nil
		}
	}
	outdated := r.fsm.Changed(kv.History.Prefix())
	values := kv.History.Snapshot(r.fsm)
	// Masks are many and rarely change, and decoding one compiles its regular expressions.
	unchanged := make(map[string]Mask, len(r.decoded.Masks))
	for _, m := range r.decoded.Masks {
		id := kv.HexID(m.Index)
		if key := storedMasks.Key(id).Name(); bytes.Equal(r.values[key], values[key]) {
			unchanged[id] = m
		}
	}
	c, err := decode(values, unchanged)
	if err == nil {
		r.outdated, r.values, r.decoded = outdated, values, c
	}
	return err
}

func (c *Catalog) find(id ulid.ULID) *Block {
	for _, list := range [][]Block{c.Blocks, c.Retired} {
		for i := range list {
			if list[i].ULID == id {
				return &list[i]
			}
		}
	}
	return nil
}

// Find looks up a block in Blocks and Retired.
func (c Catalog) Find(id ulid.ULID) (Block, bool) {
	if b := c.find(id); b != nil {
		return *b, true
	}
	return Block{}, false
}

// OldestNotUploaded returns the oldest time before the upload position whose local samples are not
// recorded as uploaded, or math.MaxInt64 if there is none.
func (c Catalog) OldestNotUploaded() int64 {
	if c.AwaitsUpgrade() {
		return c.Cutoff
	}
	needed := int64(math.MaxInt64)
	for _, x := range c.Changes {
		if len(x.Selectors) == 0 && x.Maxt >= c.Cutoff {
			needed = min(needed, max(x.Mint, c.Cutoff))
		}
	}
	for _, r := range c.Dirty {
		if r.To > c.Cutoff {
			needed = min(needed, max(r.From, c.Cutoff))
		}
	}
	return needed
}
