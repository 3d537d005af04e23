// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ship

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/internal/kv"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/plan"
	"github.com/deucaliondb/deucalion/storage/view"
)

// resumeWithin is how long a failed upload is retried under the same ULID. It is shorter than the
// age at which this cluster or Thanos Compact removes a partial upload.
const resumeWithin = abandonAfter / 2

// uploadNext uploads the next two-hour range, once the log accepts no more samples for it.
func (l *leader) uploadNext(term context.Context, c catalog.Catalog) (more bool, err error) {
	oldest, err := l.opts.FSM.StartTime()
	from, decided := UploadPosition(l.opts.FSM), l.opts.FSM.AppendHorizon()
	if err != nil || decided == math.MinInt64 {
		return false, err
	}
	// If the clocks were ahead or the out-of-order window has grown, uploaded ranges can change
	// again. Move the upload position back.
	if end := floor(decided, plan.Partition); from > end {
		return true, l.update(term, func(e *edit) error { e.until = end; return nil })
	}
	if oldest >= decided {
		return false, nil
	}
	from = floor(max(from, oldest), plan.Partition)
	r := catalog.Range{From: from, To: from + plan.Partition}
	if r.To > decided {
		return false, nil
	}
	return l.uploadLocal(term, c, r, func(e *edit) { e.until = r.To })
}

// uploadDirty uploads a range again because an import has changed it or its block is lost.
func (l *leader) uploadDirty(term context.Context, c catalog.Catalog) (more bool, err error) {
	if len(c.Dirty) == 0 {
		return false, nil
	}
	r := c.Dirty[0]
	done := func(e *edit) { e.state.Dirty = e.state.Dirty.Remove(catalog.Range{From: math.MinInt64, To: r.To}) }
	if r.To <= c.Cutoff { // Retention has already dropped the range and counted the loss.
		return true, l.update(term, func(e *edit) error { done(e); return nil })
	}
	r.From = floor(max(r.From, c.Cutoff), plan.Partition)
	r.To = min(r.To, floor(r.From, compactionWindow)+compactionWindow)
	return l.uploadLocal(term, c, r, done)
}

// uploadLocal uploads the local samples of a range as a new block, and commits the block together
// with the changes that done makes. The new block only replaces unreadable blocks that were made
// from the same local samples.
func (l *leader) uploadLocal(term context.Context, c catalog.Catalog, r catalog.Range, done func(*edit)) (more bool, err error) {
	if err := l.opts.Incomplete(term); err != nil {
		l.opts.Logger.Debug("Upload is waiting", "reason", err)
		return false, nil
	}
	if ok, err := l.mayWrite(c); !ok {
		return false, err
	}
	origin := originOf(l.opts.FSM) // Read the log position before the samples.
	origin.Mirror = true
	dir, m, err := l.writeLocal(term, r)
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err == nil {
		c, err = l.catalog.Get() // The cutoff may have moved while the block was written.
	}
	if err != nil {
		return false, err
	}
	repaired := slices.DeleteFunc(slices.Clone(c.Blocks), func(b catalog.Block) bool {
		return b.Readable() || !b.Mirror || b.MinTime < max(r.From, c.Kept) || b.MaxTime > r.To
	})
	var b *catalog.Block
	if m.Stats.NumSamples > 0 {
		if b, err = l.uploader().upload(term, c, dir, newMeta(m, l.labels, origin), l.knownMetas(repaired)); err != nil {
			return false, fmt.Errorf("range from %s: %w", formatTime(r.From), err)
		}
	}
	err = l.update(term, func(e *edit) error {
		e.replace(repaired, b)
		done(e)
		return nil
	})
	if err == nil && b != nil {
		l.opts.Logger.Info("Uploaded block", "block", b.ULID,
			"from", formatTime(r.From), "to", formatTime(r.To), "samples", m.Stats.NumSamples, "repairs", len(repaired))
	}
	return err == nil, err
}

// writeLocal writes the local samples of a range as a block into a new directory, which the caller
// removes. It omits start timestamps, because Thanos cannot read the chunks that store them. It
// includes hidden samples, because the nodes may drop them before the policy is reverted.
func (l *leader) writeLocal(ctx context.Context, r catalog.Range) (dir string, m tsdb.BlockMeta, err error) {
	if dir, err = l.opts.Samples.Store.TempDir(); err != nil {
		return "", m, err
	}
	q, err := l.opts.FSM.Storage().RetainedQuerier(r.From, r.To-1)
	if err == nil {
		all := labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")
		m, err = blocks.Write(ctx, dir, tsdb.BlockMeta{MinTime: r.From, MaxTime: r.To}, func() storage.SeriesSet {
			return view.WithoutStartTimestamps(q.Select(ctx, true, nil, all))
		})
		err = errors.Join(err, q.Close())
	}
	l.opts.FSM.StopOnWriteError(err)
	return dir, m, err
}

func newMeta(m tsdb.BlockMeta, external labels.Labels, origin bucket.Origin) *bucket.Meta {
	meta := &bucket.Meta{BlockMeta: m, Thanos: bucket.Thanos{Labels: external.Map()}}
	meta.Thanos.Extensions.Origin = &origin
	return meta
}

// uploader uploads blocks on behalf of a cluster.
type uploader struct {
	store  objstore.Bucket
	writer kv.Writer
	scope  catalog.Scope
}

func (l *leader) uploader() uploader { return uploader{l.store, l.opts.writer(), l.scope} }

// upload assigns a ULID to the block in dir, uploads and verifies the block, and returns its
// catalog entry. It first commits the intent to upload, because a partial upload may only be
// deleted later if it was recorded.
func (u uploader) upload(ctx context.Context, c catalog.Catalog, dir string, m *bucket.Meta, replaces []*bucket.Meta) (*catalog.Block, error) {
	if err := m.Describe(dir); err != nil {
		return nil, err
	}
	id, err := blockID(c, m, replaces)
	if err != nil {
		return nil, err
	}
	m.SetID(id, replaces...)
	if !slices.Contains(c.Uploading, id) {
		var intent kv.Changes
		kv.HistoryUploading.Set(&intent, id.String(), int64(u.scope))
		if err := put(ctx, u.writer, intent); err != nil {
			return nil, err
		}
	}
	if err := bucket.Put(ctx, u.store, dir, m); err != nil {
		return nil, err
	}
	sizes, err := m.Sizes(ctx, u.store)
	o := m.Origin()
	return &catalog.Block{
		ULID: id, MinTime: m.MinTime, MaxTime: m.MaxTime, Sizes: sizes, Index: o.Index, Imported: o.Imported,
		Owner: catalog.Own, Scope: u.scope, Mirror: o.Mirror, Written: writtenAt(m),
	}, err
}

// blockID returns a ULID with the current time, whose entropy is a hash of the content and the
// writer. This lets a retry find its earlier intent and resume that upload. Blocks from different
// clusters, with different labels or with different known deletes never share a ULID.
func blockID(c catalog.Catalog, m *bucket.Meta, replaces []*bucket.Meta) (id ulid.ULID, err error) {
	o, h := m.Origin(), sha256.New()
	fmt.Fprintln(h, m.Thanos.Files, m.MinTime, m.MaxTime, m.Thanos.Labels, o.Cluster, o.Imported, o.Mirror, c.NewestDelete())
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

func formatTime(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }
