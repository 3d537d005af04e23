// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"fmt"
	"path"
	"time"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// Meta is the meta.json of a block.
type Meta struct {
	tsdb.BlockMeta
	Thanos Thanos `json:"thanos"`
}

// Thanos is the Thanos-specific section of meta.json.
type Thanos struct {
	Version int `json:"version"`
	// Labels are the external labels. They apply to all series of the block, but are not stored in
	// its index.
	Labels     map[string]string `json:"labels"`
	Downsample struct {
		Resolution int64 `json:"resolution"` // in milliseconds; 0 for raw samples
	} `json:"downsample"`
	Source       string    `json:"source"` // the component that wrote the block
	SegmentFiles []string  `json:"segment_files,omitempty"`
	Files        []File    `json:"files,omitempty"`
	UploadTime   time.Time `json:"upload_time"`
	Extensions   struct {
		Origin *Origin `json:"deucalion,omitempty"`
	} `json:"extensions,omitzero"` // opaque to Thanos
}

// Origin identifies the cluster state from which a block was written. Blocks of other programs have
// none.
type Origin struct {
	Cluster string         `json:"cluster"`
	Index   uint64         `json:"index"` // Raft log index of that state
	Terms   snapshot.Terms `json:"terms"` // identifies the log that Index refers to
	// Imported has the meaning of Block.Imported.
	Imported bool `json:"imported,omitempty"`

	// Version is OriginVersion, or 0 for blocks that 0.2.0 or earlier wrote. The fields below are
	// not set in those blocks.
	Version int `json:"version,omitempty"`
	// Time is when the samples were read, in Unix milliseconds.
	Time int64 `json:"time,omitempty"`
	// Mirror reports that every sample came from the local storage of the cluster.
	Mirror bool `json:"mirror,omitempty"`
	// Adopted reports that the block is a rewrite of an adopted block.
	Adopted bool `json:"adopted,omitempty"`
	// Removals is nil unless a compaction after version 0.4.0 wrote the block.
	Removals *Removals `json:"removals,omitempty"`
	// Lineage is zero up to version 0.4.0.
	Lineage Lineage `json:"lineage,omitzero"`
}

// Removals records which samples of its sources a compacted block may lack, over all generations of
// compaction. It tells a restore whether the block can stand in for a source that is gone.
type Removals struct {
	// KnownAfter is the log index of the last rewrite that left no such record, or 0.
	KnownAfter uint64 `json:"known_after,omitempty"`
	// NewestDelete is the log index of the newest delete that was applied, or 0.
	NewestDelete uint64 `json:"newest_delete,omitempty"`
	// Expired has the retention policies that were applied, by the log index of the compaction.
	Expired map[uint64]expiry.Policy `json:"expired,omitempty"`
	// Parts hold the remaining samples of the sources that were rewritten in several parts.
	Parts []Part `json:"parts,omitempty"`
}

// Part is one of several blocks that replace a block together.
type Part struct {
	tsdb.BlockDesc
	// Index is the log index at which the last of these blocks was written.
	Index uint64 `json:"index"`
}

// OriginVersion is the current Origin.Version.
const OriginVersion = 1

// Origin returns the cluster state from which the block was written, or nil if another program
// wrote it. Thanos Compact copies the extensions of its inputs, so the source must match too.
func (m *Meta) Origin() *Origin {
	if m.Thanos.Source != source {
		return nil
	}
	return m.Thanos.Extensions.Origin
}

// Precedence returns the fields of the block's lineage that determine its precedence.
func (m *Meta) Precedence() Lineage {
	o := m.Origin()
	if o == nil {
		return Lineage{}
	}
	return Lineage{FirstWritten: o.Lineage.FirstWritten, FirstULID: o.Lineage.FirstULID}
}

// SegmentFile returns the path of the nth chunk segment of a block, counting from 1.
func SegmentFile(n int) string { return fmt.Sprintf("chunks/%06d", n) }

// File describes one object of a block. Path is relative to the block directory.
type File struct {
	Path string `json:"rel_path"`
	Size int64  `json:"size_bytes,omitempty"`
	Hash Hash   `json:"hash,omitzero"`
}

// Hash is the checksum of an object, in the format of Thanos.
type Hash struct {
	Func  string `json:"hashFunc"`
	Value string `json:"value"` // hexadecimal
}

// Bytes returns the total size of the block's files, excluding meta.json.
func (m *Meta) Bytes() (n int64) {
	for _, f := range m.Thanos.Files {
		n += f.Size
	}
	return n
}

// Sizes returns the size of the index, followed by the size of each chunk segment. If meta.json
// does not record them, as in some blocks of other programs, it queries the bucket.
func (m *Meta) Sizes(ctx context.Context, b objstore.BucketReader) (sizes []int64, err error) {
	recorded := map[string]int64{}
	for _, f := range m.Thanos.Files {
		recorded[f.Path] = f.Size
	}
	for n := 0; ; n++ {
		name := IndexFile
		if n > 0 {
			name = SegmentFile(n)
		}
		size := recorded[name]
		if size == 0 && recorded[IndexFile] == 0 {
			a, err := b.Attributes(ctx, path.Join(m.ULID.String(), name))
			if err != nil && (n == 0 || !b.IsObjNotFoundErr(err)) {
				return nil, err
			}
			size = a.Size
		}
		if size == 0 {
			return sizes, nil
		}
		sizes = append(sizes, size)
	}
}
