// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// This file maps the catalog to the replicated key-value store. Package kv documents the keys.

var (
	blockListCodec = kv.Codec[[]Block]{
		Encode: func(list []Block) ([]byte, error) { return EncodeBlocks(list), nil },
		Decode: DecodeBlocks,
	}

	storedBlocks    = kv.Bind(kv.HistoryBlocks, blockListCodec)
	storedRetired   = kv.Bind(kv.HistoryRetired, blockListCodec)
	storedAdded     = kv.BindMap(kv.HistoryAdded, blockListCodec)
	storedMasks     = kv.BindJSONMap[Mask](kv.HistoryMasks)
	storedInherited = kv.BindJSON[[]Mask](kv.HistoryInherited)
	storedReview    = kv.BindJSON[Review](kv.HistoryReview)
	storedLabels    = kv.BindJSON[LabelHistory](kv.HistoryLabels)
	storedForgotten = kv.BindJSON[[]string](kv.HistoryForgotten)
	storedState     = kv.BindJSON[State](kv.HistoryState)
)

// SetBlocks adds the writes to changes that replace both block lists of c with blocks. Blocks that
// have a RemovalProof are retired. It also deletes the keys in c.Added, so blocks must account for their
// contents. Only the leader may commit these changes.
func SetBlocks(changes *kv.Changes, c Catalog, blocks []Block) {
	var listed, retired []Block
	for _, b := range blocks {
		if b.Proof == 0 {
			listed = append(listed, b)
		} else {
			retired = append(retired, b)
		}
	}
	storedBlocks.Set(changes, listed)
	if len(retired)+len(c.Retired) > 0 {
		storedRetired.Set(changes, retired)
	}
	for _, id := range c.Added {
		storedAdded.Delete(changes, id.String())
	}
}

// AddBlocks adds a write to changes that adds imported or adopted blocks to the catalog, under the
// unique key id. For a block that is already in the catalog, only the owner and scope change. Any
// node may commit this change.
func AddBlocks(changes *kv.Changes, id ulid.ULID, blocks ...Block) {
	storedAdded.Set(changes, id.String(), blocks)
}

// SetMask adds a write of m to changes.
func SetMask(changes *kv.Changes, m Mask) { storedMasks.Set(changes, kv.HexID(m.Index), m) }

// DeleteMask adds a deletion of m to changes.
func DeleteMask(changes *kv.Changes, m Mask) { storedMasks.Delete(changes, kv.HexID(m.Index)) }

// SetInheritedMasks adds a write to changes that replaces Catalog.InheritedMasks.
func SetInheritedMasks(changes *kv.Changes, masks []Mask) { storedInherited.Set(changes, masks) }

// SetReview adds a write to changes that replaces Catalog.Review.
func SetReview(changes *kv.Changes, review Review) { storedReview.Set(changes, review) }

// SetLabelHistory adds a write to changes that replaces Catalog.LabelHistory.
func SetLabelHistory(changes *kv.Changes, h LabelHistory) { storedLabels.Set(changes, h) }

// SetForgotten adds a write to changes that replaces Catalog.Forgotten.
func SetForgotten(changes *kv.Changes, groups []string) { storedForgotten.Set(changes, groups) }

// SetState adds a write to changes that replaces Catalog.State.
func SetState(changes *kv.Changes, state State) { storedState.Set(changes, state) }

// decode builds a catalog, except for Cutoff and Kept, from a snapshot of kv.History. It fails if
// any value is undecodable, because acting on a partial catalog could delete blocks that are needed
// or return samples that were deleted. masks holds those that are already decoded, by ID.
func decode(values kv.Snapshot, masks map[string]Mask) (Catalog, error) {
	c := Catalog{First: math.MaxInt64}
	err := errors.Join(
		load(values, storedBlocks, &c.Blocks),
		load(values, storedRetired, &c.Retired),
		load(values, storedState, &c.State),
		load(values, storedInherited, &c.InheritedMasks),
		load(values, storedReview, &c.Review),
		load(values, storedLabels, &c.LabelHistory),
		load(values, storedForgotten, &c.Forgotten),
		load(values, kv.HistoryKept, &c.First),
		loadIDs(values, kv.HistoryUploading, &c.Uploading),
		loadIDs(values, kv.HistorySuspects, &c.Suspects),
		loadIDs(values, storedAdded, &c.Added),
		c.loadMasks(values, masks),
		c.loadChanges(values),
	)
	if err != nil {
		return Catalog{}, err
	}
	if err := c.mergeAdded(values); err != nil {
		return Catalog{}, err
	}
	c.InheritedMasks = slices.DeleteFunc(c.InheritedMasks, func(m Mask) bool {
		return slices.Contains(c.Review.Discarded, m.Record)
	})
	c.Gaps = slices.DeleteFunc(c.Gaps, func(g Gap) bool { return slices.Contains(c.Forgotten, g.Group) })
	slices.SortFunc(c.Blocks, compareBlocks)
	return c, nil
}

// load stores the value of key in dst. It leaves dst unchanged if the key does not exist.
func load[T any](values kv.Snapshot, key kv.Key[T], dst *T) error {
	value, found, err := key.Get(values)
	if found {
		*dst = value
	}
	return err
}

// loadIDs appends the IDs in m, which must be ULIDs, to dst. It does not decode the values.
func loadIDs[T any](values kv.Snapshot, m kv.Map[T], dst *[]ulid.ULID) error {
	for _, id := range m.IDs(values) {
		parsed, err := ulid.ParseStrict(id)
		if err != nil {
			return fmt.Errorf("decode %s: %w", m.Key(id).Name(), err)
		}
		*dst = append(*dst, parsed)
	}
	return nil
}

func (c *Catalog) loadMasks(values kv.Snapshot, decoded map[string]Mask) error {
	for _, id := range storedMasks.IDs(values) {
		m, ok := decoded[id]
		if !ok {
			if err := load(values, storedMasks.Key(id), &m); err != nil {
				return err
			}
		}
		c.Masks = append(c.Masks, m)
	}
	return nil
}

func (c *Catalog) loadChanges(values kv.Snapshot) error {
	for _, item := range kv.HistoryChanges.List(values) {
		change, err := fsm.DecodeChange(kv.HistoryChanges.Key(item.ID).Name(), item.Value)
		if err != nil {
			return err
		}
		c.Changes = append(c.Changes, change)
	}
	return nil
}

// mergeAdded merges the blocks from AddBlocks into c.Blocks and c.Retired.
func (c *Catalog) mergeAdded(values kv.Snapshot) error {
	for _, item := range storedAdded.List(values) {
		if item.Err != nil {
			return item.Err
		}
		for _, b := range item.Value {
			switch known := c.find(b.ULID); {
			case known == nil && b.Proof != 0:
				c.Retired = append(c.Retired, b)
			case known == nil:
				c.Blocks = append(c.Blocks, b)
			case b.Owner != Unclassified:
				known.Owner, known.Scope = b.Owner, b.Scope
			}
		}
	}
	return nil
}
