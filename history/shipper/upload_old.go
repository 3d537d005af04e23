// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/store"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

// Backfiller uploads imported samples that are older than the local retention directly to the
// bucket. It works on any node. Samples that are already in the bucket take precedence. Despite its
// name, it is not the backfill of recording rules, which is in monitor/rules/backfill.
type Backfiller struct {
	Open func() (objstore.Bucket, error)
	FSM  *fsm.FSM
	// Appendable commits changes to the catalog. It is usually the *replication.Path.
	Appendable kv.Writer
	Labels     func() labels.Labels // Returns the external labels in effect.
	Dir        string               // A scratch directory on the disk of FSM.
	// Store reads the bucket, so that its samples are not uploaded again. It may be nil.
	Store *store.Store
}

// Put uploads the samples of the block in x.Dir that are older than x.Before. It rounds that time
// up to a two-hour boundary, so it may also upload some later samples.
func (bf *Backfiller) Put(ctx context.Context, x imports.Upload) error {
	b, err := blockfile.Open(x.Dir)
	if err != nil {
		return err
	}
	defer b.Close()
	end := min(x.Before, b.MaxTime())
	end = (compaction.Window(end-1, compaction.Partition) + 1) * compaction.Partition
	samples := storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) { return blockfile.NewQuerier(b, mint, maxt) })
	source := uploadBuilder(bf.Dir, bf.FSM.Storage().DiskBudget(), samples)
	reader := bucket.NewCatalogReader(bf.FSM)
	for from := floor(b.MinTime(), compactionWindow); ; {
		rest, found, err := source.skipEmpty(ctx, bucket.Range{From: from, To: end}, compactionWindow)
		if err != nil || !found {
			return err
		}
		window := bucket.Range{From: rest.From, To: min(floor(rest.From, compactionWindow)+compactionWindow, end)}
		origin := originOf(bf.FSM)
		origin.Imported = true
		// The block will claim to reflect the deletes up to its origin. Masks cover the later ones.
		if err := x.CheckDeletes(); err != nil {
			return err
		}
		out, err := bf.buildMissing(ctx, reader, source, window)
		if err == nil && !out.empty() {
			err = bf.put(ctx, x.Term, reader, out, origin)
		}
		if err = errors.Join(err, os.RemoveAll(out.dir)); err != nil {
			return fmt.Errorf("upload old samples: %w", err)
		}
		from = out.MaxTime
	}
}

// buildMissing builds a block from the samples at the start of r that the cluster's own blocks lack.
// Other blocks do not count, because their writers may delete them.
func (bf *Backfiller) buildMissing(ctx context.Context, reader *bucket.CatalogReader, source builder, r bucket.Range) (builtBlock, error) {
	c, err := reader.Get()
	if err != nil {
		return builtBlock{}, err
	}
	c.Expiry = c.Expiry.Removable()
	scope := bucket.ScopeOf(bf.Labels())
	uploaded := slices.DeleteFunc(slices.Clone(c.Blocks), func(b bucket.Block) bool {
		return b.Owner != bucket.Own || b.Scope != scope || !b.Readable() || !b.Overlaps(r.From, r.To-1)
	})
	if bf.Store != nil && len(uploaded) > 0 {
		missing := source
		missing.samples = difference(source.samples, bf.Store.Inputs(c, uploaded))
		out, err := missing.buildPrefix(ctx, r, compaction.Size{})
		if err == nil || errors.Is(err, durable.ErrDiskFull) {
			return out, err
		}
		// Upload everything, because the import may be meant to replace the unreadable samples.
	}
	return source.buildPrefix(ctx, r, compaction.Size{})
}

// put uploads a block and adds it to the catalog.
func (bf *Backfiller) put(ctx context.Context, term uint64, reader *bucket.CatalogReader, out builtBlock, origin bucket.Origin) error {
	in, err := bf.Open()
	if err != nil {
		return err
	}
	c, err := reader.Get()
	if err != nil {
		return err
	}
	scope := bucket.ScopeOf(bf.Labels())
	if hasCatalogOfOriginal(c, bf.FSM.Settings().ClusterID) || sharesWithOriginal(c.State, c.Blocks, scope) {
		return errSharedWithOriginal
	}
	u := uploader{bucket.TimeoutBucket{Bucket: in}, bf.Appendable, term, scope}
	if err := requireRecord(ctx, u.store, c); err != nil {
		return err
	}
	block, err := u.upload(ctx, c, out.dir, newMeta(out.BlockMeta, bf.Labels(), origin), nil)
	if err != nil {
		return err
	}
	var changes kv.Changes
	bucket.AddBlocks(&changes, block.ULID, *block)
	kv.HistoryUploading.Delete(&changes, block.ULID.String())
	return put(ctx, bf.Appendable, term, changes)
}
