// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

// Meta is the meta.json of a block.
type Meta struct {
	tsdb.BlockMeta
	Thanos Thanos `json:"thanos"`
}

// Thanos is the section that the components of Thanos need.
type Thanos struct {
	Version int `json:"version"`
	// Labels are the external labels: of all series of the block, which do not have them.
	Labels     map[string]string `json:"labels"`
	Downsample struct {
		Resolution int64 `json:"resolution"` // ms; 0: samples as they were
	} `json:"downsample"`
	Source       string    `json:"source"` // what wrote the block
	SegmentFiles []string  `json:"segment_files,omitempty"`
	Files        []File    `json:"files,omitempty"`
	UploadTime   time.Time `json:"upload_time"`
	Extensions   struct {
		Origin *Origin `json:"deucalion,omitempty"`
	} `json:"extensions,omitzero"` // Thanos leaves them as they are
}

// Origin is the state that a block was written from. Another writer's block has none.
type Origin struct {
	Cluster string         `json:"cluster"`
	Index   uint64         `json:"index"` // of the log
	Terms   snapshot.Terms `json:"terms"` // by which that log is known
	// Imported is that of catalog.Block.
	Imported bool `json:"imported,omitempty"`

	// Version is OriginVersion, or 0 for blocks written before log level 9. The fields below are
	// not set in those blocks.
	Version int `json:"version,omitempty"`
	// Time is when the samples were read, in Unix milliseconds.
	Time int64 `json:"time,omitempty"`
	// Mirror reports that every sample came from the local storage of the cluster.
	Mirror bool `json:"mirror,omitempty"`
	// Adopted reports that the block is a rewrite of an adopted block.
	Adopted bool `json:"adopted,omitempty"`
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

// Sources returns the blocks whose samples went into this one. Before log level 9 a cluster also
// named blocks that it had replaced without reading them, so such a block vouches only for itself.
func (m *Meta) Sources() []ulid.ULID {
	if o := m.Origin(); o != nil && o.Version == 0 {
		return []ulid.ULID{m.ULID}
	}
	return m.Compaction.Sources
}

// SegmentFile is the nth segment of the chunks of a block, from 1 on.
func SegmentFile(n int) string { return fmt.Sprintf("chunks/%06d", n) }

// File is one object of a block, below its directory.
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

// WithoutCopies leaves out each block that went into another one, as Thanos does: by the sources, of which a compacted block has those of all that
// went into it. Two with the same sources are two states of one range, shipped by a former version after the cluster was put back. Neither need
// have all samples.
func WithoutCopies(all []*Meta) (out []*Meta) {
	slices.SortFunc(all, func(a, b *Meta) int {
		return cmp.Or(len(b.Sources())-len(a.Sources()), a.ULID.Compare(b.ULID))
	})
	in := map[ulid.ULID]int{} // how many sources the largest block has with this one
	for _, m := range all {
		n := len(m.Sources())
		if n == 0 || slices.ContainsFunc(m.Sources(), func(source ulid.ULID) bool { return in[source] <= n }) {
			out = append(out, m)
		}
		for _, source := range m.Sources() {
			in[source] = max(in[source], n)
		}
	}
	return out
}

// Bytes is the size of the files but for this one.
func (m *Meta) Bytes() (n int64) {
	for _, f := range m.Thanos.Files {
		n += f.Size
	}
	return n
}

// Sizes are those of the index and of each segment of chunks, which a block of others may not tell: then they are asked for.
func (m *Meta) Sizes(ctx context.Context, b objstore.BucketReader) (sizes []int64, err error) {
	told := map[string]int64{}
	for _, f := range m.Thanos.Files {
		told[f.Path] = f.Size
	}
	for n := 0; ; n++ {
		name := IndexFile
		if n > 0 {
			name = SegmentFile(n)
		}
		size := told[name]
		if size == 0 && told[IndexFile] == 0 {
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
