// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/shipper"
)

// The scenarios in this file run one node against a healthy object storage. The simulated clock
// starts at a midnight in the middle of a two-day compaction window.

const day = 24 * time.Hour

var (
	orders  = labels.FromStrings("__name__", "orders")
	refunds = labels.FromStrings("__name__", "refunds")
)

func named(ls labels.Labels) *labels.Matcher {
	return labels.MustNewMatcher(labels.MatchEqual, "__name__", ls.Get("__name__"))
}

// ago returns a time before the start of the simulation.
func ago(d time.Duration) int64 { return simulationStart.Add(-d).UnixMilli() }

// scenario starts a node that has uploaded and compacted five days of orders.
func scenario(t *testing.T, play func(w *world, written []sample)) {
	inWorld(t, 1, 0, func(w *world) {
		w.storageFlags = storageFlags{bucket: newFlakyBucket(w.rng(5, 0))}
		w.config = "global: {external_labels: {cluster: sim}}"
		w.startNodes(1)
		defer w.stopAll()
		w.awaitHealthy()
		written := scraped(ago(5*day), ago(0))
		w.push(orders, written)
		w.awaitCatalog("two compacted windows", func(c bucket.Catalog) bool { return len(c.Blocks) == 2+11 && len(c.Retired) == 48 })
		time.Sleep(time.Minute)
		play(w, written)
	})
}

// restart restarts the cluster after a pause, which applies changed flags. The new leader lists the
// bucket immediately.
func (w *world) restart(pause time.Duration) {
	w.restartAfter(pause)
	time.Sleep(time.Minute)
}

// dropLocal shortens the local retention, so that older samples must come from the bucket.
func (w *world) dropLocal() {
	w.retention = 6 * time.Hour
	w.restart(0)
	w.awaitCatalog("the cutoff", func(c bucket.Catalog) bool { return c.Cutoff > ago(day) })
}

// query returns all samples of a series. A warning counts as an error.
func (w *world) query(ls labels.Labels) (row []sample, err error) {
	err = w.machines[0].use(func(p *process) error {
		got, err := samplesOf(w.Context(), p.longTerm.Queryable, 0, math.MaxInt64, named(ls))
		row = got[ls.String()]
		return err
	})
	return row, err
}

func (w *world) requireSamples(ls labels.Labels, want []sample) {
	w.Helper()
	got, err := w.query(ls)
	require.NoError(w, err)
	require.Equal(w, len(want), len(got), "samples of %s", ls)
	require.True(w, slices.Equal(want, got), "samples of %s", ls)
}

func (w *world) gauge(name string) float64 { return w.machines[0].running.Load().metric(name) }

func (w *world) catalog() bucket.Catalog {
	return w.awaitCatalog("", func(bucket.Catalog) bool { return true })
}

func (w *world) adopt(r shipper.AdoptRequest) (plan *shipper.AdoptPlan) {
	w.must(func(ctx context.Context, p *process) (err error) {
		plan, err = p.longTerm.Admin.Adopt(ctx, r)
		return err
	})
	time.Sleep(time.Minute)
	return plan
}

func (w *world) setObject(id ulid.ULID, name, content string) {
	require.NoError(w, bucketClient{flakyBucket: w.bucket}.store(w.Context(), id.String()+"/"+name, []byte(content)))
}

func (w *world) loseObject(id ulid.ULID, name string) {
	require.NoError(w, w.bucket.Delete(w.Context(), id.String()+"/"+name))
	w.bucket.recordPresence(id.String()+"/"+name, false)
}

func (w *world) isMarked(id ulid.ULID) bool {
	mark, err := bucket.ReadMark(w.Context(), w.bucket.InMemBucket, id)
	require.NoError(w, err)
	return mark != nil
}

func TestBucketRepairsFromLocalSamples(t *testing.T) {
	scenario(t, func(w *world, written []sample) {
		w.restart(pastGracePeriod) // The inputs of the compactions are gone, so they cannot help.
		blocks := w.catalog().Blocks
		w.loseObject(blocks[0].ULID, "chunks/000001")
		w.setObject(blocks[2].ULID, "index", "truncated")
		w.loseObject(blocks[3].ULID, "meta.json")
		flipped := []byte(string(w.bucket.Objects()[blocks[1].ULID.String()+"/chunks/000001"]))
		flipped[len(flipped)/2] ^= 1
		w.setObject(blocks[1].ULID, "chunks/000001", string(flipped))
		w.must(func(ctx context.Context, p *process) error {
			v, err := p.longTerm.Admin.Verify(ctx, blocks[1].ULID)
			if err == nil {
				require.Contains(w, v.Fault, "SHA-256")
			}
			return err
		})
		w.restart(0)
		require.Zero(w, w.gauge("deucalion_ship_missing_blocks"))
		w.dropLocal()
		w.requireSamples(orders, written)
		w.restart(pastGracePeriod)
		for _, b := range blocks[:4] {
			require.Empty(w, w.bucket.objectsOf(b.ULID))
		}
		w.requireSamples(orders, written)
	})
}

func TestBucketRepairsFromCompactionInputs(t *testing.T) {
	scenario(t, func(w *world, written []sample) {
		w.dropLocal()
		blocks := w.catalog().Blocks
		w.loseObject(blocks[0].ULID, "index")
		for _, name := range []string{"meta.json", "index", "chunks/000001"} {
			w.loseObject(blocks[1].ULID, name)
		}
		w.restart(pastGracePeriod) // The inputs are due for deletion.
		w.restart(pastGracePeriod)
		require.Zero(w, w.gauge("deucalion_ship_missing_blocks"))
		w.requireSamples(orders, written)
	})
}

func TestBucketLossAffectsOneBlock(t *testing.T) {
	scenario(t, func(w *world, written []sample) {
		w.dropLocal()
		w.restart(pastGracePeriod)
		lost := w.catalog().Blocks[0]
		index := string(w.bucket.Objects()[lost.ULID.String()+"/index"])
		w.loseObject(lost.ULID, "index")
		w.machines[0].stop()
		require.NoError(w, os.RemoveAll(filepath.Join(w.machines[0].dir, "objstore-cache")))
		w.restart(pastGracePeriod)
		require.EqualValues(w, 1, w.gauge("deucalion_ship_missing_blocks"))
		_, err := w.query(orders)
		require.ErrorContains(w, err, lost.ULID.String())

		later := scraped(ago(0), time.Now().UnixMilli())
		w.push(orders, later)
		w.awaitCatalog("further uploads", func(c bucket.Catalog) bool { return c.Blocks[len(c.Blocks)-1].MaxTime > ago(-3*day) })
		w.setObject(lost.ULID, "index", index)
		w.restart(0)
		require.Zero(w, w.gauge("deucalion_ship_missing_blocks"))
		all := append(written, later...)
		w.requireSamples(orders, all)

		forget := func() error {
			return w.machines[0].use(func(p *process) error { _, err := p.longTerm.Admin.Forget(w.Context(), lost.ULID); return err })
		}
		require.ErrorContains(w, forget(), "still exists")
		for _, name := range []string{"meta.json", "index", "chunks/000001"} {
			w.loseObject(lost.ULID, name)
		}
		require.NoError(w, forget())
		w.requireSamples(orders, slices.DeleteFunc(all, func(x sample) bool { return x.t < lost.MaxTime }))
	})
}

func TestBucketExpiry(t *testing.T) {
	scenario(t, func(w *world, written []sample) {
		old := scraped(ago(40*day), ago(39*day))
		foreign := w.sidecarUpload("a", refunds, old)
		untouched := w.bucket.objectsOf(foreign)
		w.dropLocal()
		oldest := w.catalog().Blocks[1]

		w.bucketRetention = 60 * time.Hour
		w.restart(0)
		w.requireSamples(orders, scraped(ago(3*day), ago(0)))
		w.requireSamples(refunds, nil)
		require.True(w, w.isMarked(oldest.ULID))
		require.EqualValues(w, 1, w.gauge("deucalion_ship_blocks_awaiting_adoption"))

		// Raising the retention revokes the expiry, even after the undo window.
		w.bucketRetention = 100 * day
		w.restart(pastGracePeriod)
		w.requireSamples(orders, written)
		w.requireSamples(refunds, old)
		require.False(w, w.isMarked(oldest.ULID))

		w.bucketRetention = 30 * day
		w.restart(0)
		w.restart(pastGracePeriod)
		require.Equal(w, untouched, w.bucket.objectsOf(foreign))
		plan := w.adopt(shipper.AdoptRequest{})
		require.Len(w, plan.Blocks, 1)
		require.Equal(w, "expire", plan.Blocks[0].Effect)
		w.restart(71 * time.Hour)
		require.Len(w, w.bucket.objectsOf(foreign), len(untouched)+1, "only the mark is new")
		w.restart(2 * time.Hour)
		require.Empty(w, w.bucket.objectsOf(foreign))
		require.Zero(w, w.gauge("deucalion_ship_blocks_awaiting_adoption"))
		w.requireSamples(orders, written)
	})
}

func TestBucketDeleteOfForeignSamples(t *testing.T) {
	scenario(t, func(w *world, written []sample) {
		first := w.sidecarUpload("a", refunds, scraped(ago(40*day), ago(39*day)))
		pinned := w.sidecarUpload("a", refunds, scraped(ago(30*day), ago(29*day)))
		w.setObject(pinned, "no-compact-mark.json", "{}")
		w.restart(0)
		w.wipe(named(refunds))
		time.Sleep(time.Minute)
		w.restart(pastGracePeriod)
		w.requireSamples(refunds, nil)
		require.False(w, w.isMarked(first))
		require.EqualValues(w, 2, w.gauge("deucalion_ship_blocks_awaiting_adoption"))
		require.Zero(w, w.gauge("deucalion_ship_pending_changes"))

		// The delete had no end, but it does not reach samples from after it.
		since := scraped(ago(-day), ago(-day-time.Hour))
		w.sidecarUpload("a", refunds, since)
		w.restart(0)
		w.requireSamples(refunds, since)

		leftover := w.catalog().Blocks[3]
		w.deleteRange(named(orders), leftover.MinTime, leftover.MinTime)
		written = slices.DeleteFunc(written, func(x sample) bool { return x.t == leftover.MinTime })
		time.Sleep(time.Minute)
		require.True(w, w.isMarked(leftover.ULID))

		w.stopAll()
		next := w.neighbor("replacement", w.storageFlags)
		next.startNodes(1)
		defer next.stopAll()
		next.restart(0)
		got, err := next.query(refunds)
		require.ErrorContains(w, err, "deletes of an earlier cluster")
		require.Equal(w, since, got)
		require.Len(w, next.adopt(shipper.AdoptRequest{}).Deletes, 2)
		next.restart(pastGracePeriod)
		require.Empty(w, w.bucket.objectsOf(leftover.ULID), "adoption completes the cleanup of the lost cluster")
		next.requireSamples(refunds, since)
		require.False(w, w.isMarked(first), "an inherited delete removes nothing")
		next.adopt(shipper.AdoptRequest{DiscardDeletes: true})
		next.requireSamples(refunds, slices.Concat(scraped(ago(40*day), ago(39*day)), scraped(ago(30*day), ago(29*day)), since))

		next.wipe(named(refunds))
		next.restart(0)
		require.True(w, w.isMarked(first))
		require.False(w, w.isMarked(pinned))
		next.requireSamples(refunds, nil)
		next.requireSamples(orders, written[:len(written)-24]) // The last two hours were never uploaded.
	})
}

// Only a partial upload whose intent the cluster recorded is deleted.
func TestBucketPartialUploads(t *testing.T) {
	scenario(t, func(w *world, _ []sample) {
		foreign := w.sidecarUpload("a", refunds, scraped(ago(40*day), ago(39*day)))
		w.loseObject(foreign, "meta.json")
		suffix := "meta.json"
		w.bucket.rejectSuffix.Store(&suffix)
		time.Sleep(time.Minute)
		w.machines[0].stop()
		time.Sleep(2 * time.Hour)
		w.awaitHealthy()
		w.push(orders, scraped(ago(0), time.Now().UnixMilli()))
		time.Sleep(2 * time.Minute)
		intents := w.catalog().Uploading
		require.Len(w, intents, 1, "retries resume the same upload")
		require.Len(w, w.bucket.objectsOf(intents[0]), 2)

		w.machines[0].stop()
		w.bucket.rejectSuffix.Store(nil)
		w.restart(pastGracePeriod)
		require.Empty(w, w.bucket.objectsOf(intents[0]))
		require.Empty(w, w.catalog().Uploading)
		require.Len(w, w.bucket.objectsOf(foreign), 2)
	})
}

// While a clone with the same labels runs, neither copy marks a block.
func TestBucketFencesClone(t *testing.T) {
	scenario(t, func(w *world, written []sample) {
		w.stopAll()
		clone := w.clone(w.storageFlags)
		defer clone.stopAll()
		w.restart(0)
		clone.awaitHealthy()
		clone.wipe(everything)
		before := w.catalog().Blocks
		time.Sleep(time.Minute)
		for range 4 { // Each start rewrites the owner record, as ten minutes of running do.
			w.stopAll()
			clone.stopAll()
			w.restart(20 * time.Minute)
			clone.restart(0)
		}
		require.EqualValues(w, 1, w.gauge("deucalion_ship_fenced"))
		require.EqualValues(w, 1, clone.gauge("deucalion_ship_fenced"))
		require.Zero(w, w.gauge("deucalion_ship_foreign_changes_total"))
		require.False(w, slices.ContainsFunc(before, func(b bucket.Block) bool { return w.isMarked(b.ULID) }))
		clone.stopAll()
		w.restart(0)
		w.restart(time.Hour)
		require.Zero(w, w.gauge("deucalion_ship_fenced"))
		w.dropLocal()
		w.requireSamples(orders, written)
	})
}

// After the local retention is raised, old imports are stored locally again and reach the bucket.
func TestBucketAfterRaisedRetention(t *testing.T) {
	scenario(t, func(w *world, written []sample) {
		w.dropLocal()
		w.retention = 30 * day
		w.restart(0)
		w.awaitCatalog("a lower cutoff", func(c bucket.Catalog) bool { return c.Cutoff < ago(20*day) })
		w.requireSamples(orders, written)
		imported := scraped(ago(10*day), ago(2*day))
		dir := w.blockOf(refunds, imported)
		w.must(func(ctx context.Context, p *process) error {
			_, err := p.imports.ImportBlocks(ctx, imports.Options{}, dir)
			return err
		})
		w.requireSamples(refunds, imported)
		w.dropLocal()
		w.restart(pastGracePeriod)
		w.requireSamples(refunds, imported)
		w.requireSamples(orders, written)
	})
}

// A node that is configured with a different bucket must not cause the loss of samples, even if it
// is the first leader or becomes the leader later.
func TestBucketMisconfiguredOnOneNode(t *testing.T) {
	inWorld(t, 1, 0, func(w *world) {
		w.storageFlags = storageFlags{bucket: newFlakyBucket(w.rng(5, 0)), retention: 6 * time.Hour}
		w.config = "global: {external_labels: {cluster: sim}}"
		w.startCluster()
		defer w.stopAll()
		w.awaitHealthy()
		time.Sleep(10 * time.Second)
		// Its bucket has an owner record with the right name, as if the node had been the leader
		// while the real bucket was empty.
		odd, flags := w.machines[2], w.storageFlags
		flags.bucket = newFlakyBucket(w.rng(5, 1))
		c := w.catalog()
		record := strings.ReplaceAll(string(w.bucket.Objects()[c.Record]), c.RecordToken, "other")
		require.NoError(w, bucketClient{flakyBucket: flags.bucket}.store(w.Context(), c.Record, []byte(record)))
		odd.flagOverride = &flags
		w.restart(0)
		lead := func(m *machine) {
			w.must(func(ctx context.Context, p *process) error { return p.cluster.Failover.TransferLeadership(ctx, m.id) })
		}
		lead(odd)
		written := scraped(ago(day), ago(0))
		w.push(orders, written)
		time.Sleep(2 * time.Minute)
		require.Len(w, flags.bucket.Objects(), 1)
		require.NotZero(w, odd.running.Load().metric("deucalion_ship_failures_total"))
		w.requireSamples(orders, written)
		lead(w.machines[0])
		w.awaitCatalog("the cutoff", func(c bucket.Catalog) bool { return c.Cutoff > ago(7*time.Hour) })
		w.requireSamples(orders, written)
	})
}

func TestBucketAfterRenaming(t *testing.T) {
	scenario(t, func(w *world, written []sample) {
		w.sidecarUpload("a", refunds, scraped(ago(40*day), ago(39*day)))
		w.dropLocal()
		w.deleteRange(named(refunds), 0, ago(40*day))
		time.Sleep(time.Minute)
		w.name = "renamed"
		w.restart(0)
		gaps := w.catalog().Gaps
		require.Len(w, gaps, 1)
		w.forget(gaps[0].ULID)
		w.requireSamples(orders, written)
		w.requireSamples(refunds, nil)
		w.stopAll()

		next := w.neighbor("replacement", w.storageFlags)
		next.startNodes(1)
		defer next.stopAll()
		next.restart(0)
		next.requireSamples(orders, nil)
		next.adopt(shipper.AdoptRequest{Match: []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "cluster", "sim")}})
		next.requireSamples(orders, written[:len(written)-24]) // The last two hours were never uploaded.
		next.requireSamples(refunds, scraped(ago(40*day), ago(39*day))[1:])
	})
}
