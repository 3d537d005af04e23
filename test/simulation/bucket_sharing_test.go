// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/shipper"
)

// In these scenarios others use the bucket too: Thanos, lifecycle rules, clones and later clusters.

// firstEncoding returns the encoding of the first chunk of a segment file.
func firstEncoding(segment []byte) chunkenc.Encoding {
	_, n := binary.Uvarint(segment[chunks.SegmentHeaderSize:])
	return chunkenc.Encoding(segment[chunks.SegmentHeaderSize+n])
}

// blockWithStartTimestamps writes a block of refunds, and returns its directory.
func (w *world) blockWithStartTimestamps(row []sample) string {
	o := tsdb.DefaultOptions()
	o.EnableSTStorage, o.EnableHistogramSTEncoding, o.FloatChunkEncoding = true, true, chunkenc.EncXOR2
	db, err := tsdb.Open(filepath.Join(w.dir, "prometheus"), nil, nil, o, nil)
	require.NoError(w, err)
	defer db.Close()
	app := db.AppenderV2(w.Context())
	for _, x := range row {
		_, err := app.Append(0, refunds, row[0].t-1, x.t, x.v, nil, nil, storage.AppendV2Options{})
		require.NoError(w, err)
	}
	require.NoError(w, app.Commit())
	require.NoError(w, db.CompactHead(tsdb.NewRangeHead(db.Head(), row[0].t, row[len(row)-1].t)))
	return db.Blocks()[0].Dir()
}

func TestBucketChunksSuitThanos(t *testing.T) {
	scenario(t, func(w *world, _ []sample) {
		w.restart(6 * time.Hour)
		imported := w.blockWithStartTimestamps(scraped(ago(0), ago(-time.Hour)))
		w.must(func(ctx context.Context, p *process) error {
			p.fsm.Storage().SetFloatEncoding(chunkenc.EncXOR2)
			_, err := p.imports.ImportBlocks(ctx, imports.Options{}, imported)
			return err
		})
		w.push(orders, scraped(ago(-3*time.Hour), ago(-4*time.Hour)))
		c := w.awaitCatalog("the upload", func(c bucket.Catalog) bool { return c.Blocks[len(c.Blocks)-1].MinTime == ago(0) })
		b := c.Blocks[len(c.Blocks)-1]
		require.Equal(w, chunkenc.EncXOR, firstEncoding(w.bucket.Objects()[b.ULID.String()+"/"+bucket.SegmentFile(1)]))

		dir, _, err := w.machines[0].running.Load().fsm.WriteBlock(w.Context(), tsdb.BlockMeta{MinTime: b.MinTime, MaxTime: b.MaxTime})
		require.NoError(w, err)
		segment, err := os.ReadFile(filepath.Join(dir, bucket.SegmentFile(1)))
		require.NoError(w, err)
		require.Equal(w, chunkenc.EncXOR2, firstEncoding(segment), "backups keep the start timestamps")
	})
}

func TestBucketArchivedBlocks(t *testing.T) {
	scenario(t, func(w *world, written []sample) {
		old, recent := scraped(ago(40*day), ago(39*day)), scraped(ago(30*day), ago(29*day))
		unknown := w.sidecarUpload("", refunds, old)
		expired := w.sidecarUpload("", refunds, scraped(ago(400*day), ago(399*day)))
		w.sidecarUpload("", refunds, recent)
		for _, id := range []string{unknown.String(), expired.String(), w.catalog().Blocks[0].ULID.String()} {
			w.bucket.archived.Store(id, true)
		}
		w.bucketRetention = 100 * day
		w.restart(0)
		time.Sleep(4 * time.Minute)
		w.bucket.archivedReads.Store(0)
		w.bucket.listings.Store(0)
		time.Sleep(5 * time.Minute)
		require.EqualValues(w, 3, w.bucket.archivedReads.Load(), "one retry for each block")
		require.EqualValues(w, 1, w.bucket.listings.Load())
		require.EqualValues(w, 2, w.gauge("deucalion_ship_missing_blocks"), "the expired block does not count")
		got, err := w.query(refunds)
		require.ErrorContains(w, err, unknown.String()+" in object storage is left out: it is in an archive tier")
		require.Equal(w, recent, got)

		w.bucket.archived.Clear()
		time.Sleep(8 * time.Minute)
		require.Zero(w, w.gauge("deucalion_ship_missing_blocks"))
		w.requireSamples(refunds, slices.Concat(old, recent))
		w.requireSamples(orders, written)
	})
}

// A clone rewrites and compacts blocks while the original is down. The original returns, and is
// lost before it has merged the two versions.
func TestBucketCloneHidesNothingFromReplacement(t *testing.T) {
	scenario(t, func(w *world, written []sample) {
		intact := w.catalog().Blocks
		w.stopAll()
		time.Sleep(28 * time.Hour)
		clone := w.clone(w.storageFlags)
		clone.visit(func() {
			clone.deleteRange(named(orders), ago(4*day), ago(5*time.Hour))
			clone.push(refunds, scraped(ago(0), time.Now().UnixMilli()))
		})
		require.False(w, slices.ContainsFunc(intact, func(b bucket.Block) bool { return !w.isMarked(b.ULID) }))
		w.restart(0)
		w.stopAll()

		metas, err := bucket.List(w.Context(), w.bucket.InMemBucket, w.logger)
		require.NoError(w, err)
		restored, err := shipper.Recover(w.Context(), w.bucket.InMemBucket, metas, shipper.Source{Labels: w.externalLabels()})
		require.NoError(w, err)
		for _, b := range intact {
			require.True(w, slices.ContainsFunc(restored.Catalog.Blocks, func(x bucket.Block) bool { return x.ULID == b.ULID }))
		}

		next := w.neighbor("replacement", w.storageFlags)
		next.startNodes(1)
		defer next.stopAll()
		next.restart(0)
		next.requireSamples(orders, written)
		next.adopt(shipper.AdoptRequest{})
		next.restart(pastGracePeriod)
		next.requireSamples(orders, written)
	})
}

// A cluster is lost between a rewrite and the mark on its input.
func TestBucketUnmarkedInputRevivesNothing(t *testing.T) {
	scenario(t, func(w *world, _ []sample) {
		w.bucket.rejectSuffix.Store(new("deletion-mark.json"))
		w.deleteRange(named(orders), 0, ago(4*day)-1)
		w.awaitCatalog("the rewrite", func(c bucket.Catalog) bool { return len(c.Retired) == 49 })
		w.stopAll()
		w.bucket.rejectSuffix.Store(nil)

		next := w.neighbor("replacement", w.storageFlags)
		next.startNodes(1)
		defer next.stopAll()
		next.restart(0)
		next.adopt(shipper.AdoptRequest{})
		next.requireSamples(orders, scraped(ago(4*day), ago(2*time.Hour)))
	})
}

// The replacement has no samples yet, so its policy has no cutoffs.
func TestBucketAdoptPlanNamesRetentions(t *testing.T) {
	scenario(t, func(w *world, _ []sample) {
		w.stopAll()
		next := w.neighbor("replacement", storageFlags{retention: day, bucketRetention: 2 * day})
		next.startNodes(1)
		defer next.stopAll()
		planWith := func(retention string) *shipper.AdoptPlan {
			next.machines[0].setPolicy(`rules: [{match: refunds, retention: 3y}, {match: debug, retention: ` + retention + `}]`)
			next.restart(0)
			return next.adopt(shipper.AdoptRequest{DryRun: true})
		}
		plan := planWith("4d")
		require.Len(w, plan.Warnings, 3, "two rules and the recent writer")
		require.Regexp(w, `^in 1 of the blocks.*DELETED.*"debug".* 4d$`, plan.Warnings[0])
		require.Regexp(w, `^in 2 of the blocks.*DELETED.*match no rule.* 2d$`, plan.Warnings[1])
		require.NotEqual(w, plan.ID, planWith("3d").ID)
	})
}
