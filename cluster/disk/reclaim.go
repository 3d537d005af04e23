// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package disk

// The code in reclaim*.go decides when a node frees its pinned blocks: those that were compacted,
// cleaned or expired, but stay on disk because a Raft snapshot or an import has hard links to them.
// It also deletes quarantined Raft state after a repair.
//
// Reclaiming is local, and changes no query result. Package cluster/retention drops samples, and
// doc.go lists the other code that manages disk space.

import (
	"maps"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// Import is an applied import whose files are still on disk.
type Import struct {
	ID     string
	Index  uint64 // Of its log entry.
	Blocks []blocks.Files
}

// Imports gives access to the files of a node's imports.
type Imports interface {
	// List returns the applied imports that this node is not working on.
	List() []Import
	// Remove deletes the files of an import.
	Remove(id string)
}

// Pins describes the pinned blocks of a node.
type Pins struct {
	// Bytes is their total size.
	Bytes int64
	// AwaitingSnapshot is the part of Bytes that cannot be freed without new Raft snapshots.
	AwaitingSnapshot int64
	// Imports holds the imports that pin a block, and that no restart will apply again.
	Imports []Import
}

// Find returns the blocks in snapshots and imports that are not live. All retained snapshots cover
// the log up to the index covered.
func Find(live map[ulid.ULID]bool, inSnapshots []blocks.Files, imports []Import, covered uint64) Pins {
	type set map[ulid.ULID]blocks.Files
	add := func(to set, from []blocks.Files) (pinsAny bool) {
		for _, b := range from {
			isPinned := !live[b.ULID] && !b.IsMemtable()
			if isPinned {
				to[b.ULID], pinsAny = b, true
			}
		}
		return pinsAny
	}
	var p Pins
	all, awaiting := set{}, set{}
	add(awaiting, inSnapshots)
	for _, x := range imports {
		mayBeReplayed := x.Index > covered
		if mayBeReplayed {
			add(awaiting, x.Blocks)
			continue
		}
		pinsAny := add(all, x.Blocks)
		if pinsAny {
			p.Imports = append(p.Imports, x)
		}
	}
	maps.Copy(all, awaiting)
	p.Bytes = blocks.TotalBytes(slices.Collect(maps.Values(all)))
	p.AwaitingSnapshot = blocks.TotalBytes(slices.Collect(maps.Values(awaiting)))
	return p
}

// Urgency says when to take Raft snapshots in order to free pinned blocks.
type Urgency int

// The urgencies, in ascending order.
const (
	None Urgency = iota // Leave the blocks to the regular snapshots.
	Soon                // After a pause since the last release, which collects more blocks.
	Now
)

const (
	// Snapshots is the number of snapshots that replace all retained ones.
	Snapshots = 2
	// liveDivisor limits the pinned blocks relative to the live ones.
	liveDivisor = 10
	// Less than minBytes is not worth the syncs of a snapshot. On a tiny disk, the limit is a
	// fraction of the largest block.
	minBytes        = 1 << 20
	maxBlockDivisor = 16
)

// Usage holds the inputs of Urgency. Sizes are in bytes.
type Usage struct {
	Pinned   int64 // Pins.AwaitingSnapshot.
	Live     int64 // The live blocks.
	Snapshot int64 // The files that one snapshot writes rather than links.
	// Available and MaxBlock come from the disk budget.
	Available, MaxBlock int64
	// Low is set below --storage.min-free.
	Low bool
}

// Urgency decides when to take snapshots. While there is enough space, they must free more than
// they write, which bounds their cost by that of the rewrites.
func (u Usage) Urgency() Urgency {
	negligible := u.Pinned < min(minBytes, u.MaxBlock/maxBlockDivisor)
	paysOff := u.Pinned >= Snapshots*u.Snapshot
	large := u.Pinned >= u.Live/liveDivisor
	mayDelayRewrite := u.Available < min(u.MaxBlock, u.Live)
	switch {
	case u.Pinned == 0, negligible && !u.Low:
		return None
	case u.Low, paysOff && (large || mayDelayRewrite):
		return Now
	case paysOff, mayDelayRewrite:
		return Soon
	}
	return None
}

// NeedsImport reports whether another member, whose latest report is r, may still have to fetch the
// files of the import at index. A member that has not received the entry, and is not about to, does
// not: once the logs are truncated, it catches up from a snapshot.
func NeedsImport(r peers.Report, alive bool, index uint64) bool {
	hasEntry := r.LastIndex >= index
	acceptsEntries := alive && r.Disk == ""
	hasYetToApply := r.AppliedIndex < index && r.Err == ""
	return hasYetToApply && (hasEntry || acceptsEntries)
}
