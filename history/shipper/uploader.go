// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
)

// resumeWithin is how long a failed upload is retried under the same ULID. It is shorter than the
// age at which this cluster or Thanos Compact removes a partial upload.
const resumeWithin = abandonAfter / 2

func newMeta(m tsdb.BlockMeta, external labels.Labels, origin bucket.Origin) *bucket.Meta {
	meta := &bucket.Meta{BlockMeta: m, Thanos: bucket.Thanos{Labels: external.Map()}}
	meta.Thanos.Extensions.Origin = &origin
	return meta
}

// uploader uploads blocks on behalf of a cluster.
type uploader struct {
	store  objstore.Bucket
	writer kv.Writer
	term   uint64 // The fencing term for writer.
	scope  bucket.Scope
}

func (l *leader) uploader() uploader { return uploader{l.store, l.writer, l.term, l.scope} }

// upload assigns a ULID to the block in dir, uploads and verifies the block, and returns its
// catalog entry. It first commits the intent to upload, because a partial upload may only be
// deleted later if it was recorded.
func (u uploader) upload(ctx context.Context, c bucket.Catalog, dir string, m *bucket.Meta, replaces []*bucket.Meta) (*bucket.Block, error) {
	if err := m.DescribeContext(ctx, dir); err != nil {
		return nil, err
	}
	o := m.Origin()
	if o.Lineage == (bucket.Lineage{}) {
		o.Lineage = lineageOfNew(c, m)
	}
	id, err := blockID(c, m, replaces)
	if err != nil {
		return nil, err
	}
	parents := m.Compaction.Parents
	m.SetID(id, replaces...)
	m.Compaction.Parents = parents
	if !slices.Contains(c.Uploading, id) {
		var intent kv.Changes
		kv.HistoryUploading.Set(&intent, id.String(), int64(u.scope))
		if err := put(ctx, u.writer, u.term, intent); err != nil {
			return nil, err
		}
	}
	if err := bucket.Put(ctx, u.store, dir, m); err != nil {
		return nil, err
	}
	sizes, err := m.Sizes(ctx, u.store)
	return &bucket.Block{
		ULID: id, MinTime: m.MinTime, MaxTime: m.MaxTime, Sizes: sizes, Index: o.Index, Imported: o.Imported,
		Owner: bucket.Own, Scope: u.scope, Mirror: o.Mirror, Written: writtenAt(m), Lineage: o.Lineage,
	}, err
}

// blockID returns a ULID with the current time, whose entropy is a hash of the content and the
// writer. This lets a retry find its earlier intent and resume that upload. Blocks from different
// clusters, with different labels or with different known deletes never share a ULID.
func blockID(c bucket.Catalog, m *bucket.Meta, replaces []*bucket.Meta) (id ulid.ULID, err error) {
	o, h := m.Origin(), sha256.New()
	fmt.Fprintln(h, m.Thanos.Files, m.MinTime, m.MaxTime, m.Thanos.Labels, o.Cluster, o.Imported, o.Mirror, c.NewestDelete())
	fmt.Fprintln(h, o.Lineage.FirstULID, o.Lineage.PartOf)
	for _, old := range replaces {
		fmt.Fprintln(h, old.ULID)
	}
	entropy := h.Sum(nil)[:10]
	for _, earlier := range c.Uploading {
		if _, listed := c.Find(earlier); !listed && slices.Equal(earlier.Entropy(), entropy) &&
			time.Since(earlier.Timestamp()) < resumeWithin {
			return earlier, nil
		}
	}
	return id, errors.Join(id.SetTime(ulid.Timestamp(time.Now())), id.SetEntropy(entropy))
}
