// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package catalog

import "github.com/deucaliondb/deucalion/internal/coordination/kv"

// Keys and key prefixes of the catalog in the replicated key-value store.
//
// Deprecated: Read the catalog with a Reader.
const (
	Added        = "history/added/"
	Uploading    = "history/uploading/"
	Suspect      = "history/suspect/"
	RetiredKey   = "history/retired"
	StateKey     = "history/state"
	InheritedKey = "history/inherited"
	ReviewKey    = "history/review"
)

// MaskKey returns the key of the mask for the delete at a log index.
//
// Deprecated: Use SetMask and DeleteMask.
func MaskKey(index uint64) string { return storedMasks.Key(kv.HexID(index)).Name() }

// Values returns the encoded writes that replace both block lists with blocks.
//
// Deprecated: Use SetBlocks.
func (c Catalog) Values(blocks []Block) map[string][]byte {
	var changes kv.Changes
	SetBlocks(&changes, c, blocks)
	values, _ := changes.Encoded() // Encoding a block list never fails.
	return values
}

// Needed is the former name of [Catalog.OldestNotUploaded].
//
// Deprecated: Use OldestNotUploaded.
func (c Catalog) Needed() int64 { return c.OldestNotUploaded() }

// Wipe is the former name of [Deletes.CoversBlock].
//
// Deprecated: Use CoversBlock.
func (d Deletes) Wipe(b Block) bool { return d.CoversBlock(b) }
