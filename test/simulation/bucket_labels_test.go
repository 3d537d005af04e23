// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/storage/gaps"
)

// withLabels starts a node whose orders are only in the bucket, and which has the given region.
func withLabels(t *testing.T, region string, play func(w *world, written []sample)) {
	inWorld(t, 1, 0, func(w *world) {
		w.storageFlags = storageFlags{bucket: newFlakyBucket(w.rng(5, 0)), region: region, retention: 6 * time.Hour}
		w.config = "global: {external_labels: {cluster: sim}}"
		w.startNodes(1)
		defer w.stopAll()
		w.awaitHealthy()
		written := scraped(ago(12*time.Hour), ago(0))
		w.push(orders, written)
		w.awaitCatalog("the cutoff", func(c bucket.Catalog) bool { return c.Cutoff > ago(7*time.Hour) })
		play(w, written)
	})
}

func (w *world) relabel(name, region string) {
	w.name, w.region = name, region
	w.restart(0)
}

// uploadAs uploads a day of refunds as the sidecar of a server with the given labels.
func (w *world) uploadAs(name, region string, daysAgo time.Duration) (ulid.ULID, []sample) {
	row := scraped(ago(daysAgo*day), ago((daysAgo-1)*day))
	return w.writer(name, region).sidecarUpload("a", refunds, row), row
}

// writer returns a server that only uploads to the bucket of w.
func (w *world) writer(name, region string) *world {
	return &world{T: w.T, dir: w.dir, storageFlags: storageFlags{bucket: w.bucket, name: name, region: region}}
}

func (w *world) markDownsampled(id ulid.ULID) {
	meta := string(w.bucket.Objects()[id.String()+"/meta.json"])
	w.setObject(id, "meta.json", strings.Replace(meta, `"resolution": 0`, `"resolution": 300000`, 1))
}

func (w *world) forget(id ulid.ULID) {
	w.must(func(ctx context.Context, p *process) error {
		_, err := p.longTerm.Admin.Forget(ctx, id)
		return err
	})
}

func (w *world) requireRefundsAndWarning(warning string, want []sample) {
	w.Helper()
	got, err := w.query(refunds)
	require.ErrorContains(w, err, warning)
	require.Equal(w, want, got)
}

func TestBucketAfterAddedLabel(t *testing.T) {
	withLabels(t, "", func(w *world, written []sample) {
		input, old := w.uploadAs("sim", "", 40)
		w.uploadAs("sim", "east", 30)
		w.uploadAs("other", "", 20)
		w.restart(0)
		for _, region := range []string{"west", "", "west"} {
			w.relabel("sim", region)
			w.requireSamples(refunds, old)
			w.requireSamples(orders, written)
		}

		// Thanos Compact replaces a block, and another server takes over the former labels.
		compacted := slices.Concat(scraped(ago(41*day), ago(40*day)), old)
		w.writer("sim", "").sidecarUpload("", refunds, compacted)
		w.setObject(input, "deletion-mark.json", `{"id": "`+input.String()+`", "version": 1, "deletion_time": 1}`)
		w.uploadAs("sim", "", -1)
		w.restart(3 * day)
		w.requireSamples(refunds, compacted)
		require.Zero(w, w.gauge("deucalion_ship_missing_blocks"))
	})
}

func TestBucketAfterAddedLabelKeepsInheritedDeletes(t *testing.T) {
	withLabels(t, "", func(w *world, _ []sample) {
		_, old := w.uploadAs("sim", "", 40)
		w.restart(0)
		w.deleteRange(named(refunds), 0, old[0].t)
		time.Sleep(time.Minute)
		w.stopAll()
		next := w.neighbor("replacement", w.storageFlags)
		next.startNodes(1)
		defer next.stopAll()
		next.restart(0)
		next.relabel("typo", "")
		next.relabel("sim", "west")
		next.requireRefundsAndWarning("deletes of an earlier cluster", old[1:])
		require.Len(w, next.adopt(shipper.AdoptRequest{}).Deletes, 1)
		next.requireSamples(refunds, old[1:])
	})
}

func TestBucketAfterChangedOrRemovedLabel(t *testing.T) {
	for _, region := range []string{"east", ""} {
		withLabels(t, "west", func(w *world, written []sample) {
			_, old := w.uploadAs("sim", "west", 40)
			w.uploadAs("other", "west", 20)
			w.restart(0)
			w.relabel("sim", region)
			w.restart(0)
			w.requireRefundsAndWarning(`adopt --match='{cluster="sim", region="west"}'`, nil)
			require.EqualValues(w, 1, w.gauge("deucalion_ship_missing_blocks"))
			w.must(func(_ context.Context, p *process) error {
				excluded, _, err := shipper.DescribeGaps(bucket.NewCatalogReader(p.fsm))
				require.Len(w, excluded, 1, "a backup must know what it lacks")
				return err
			})
			got, _ := w.query(orders) // It has the same warning.
			require.Equal(w, written, got)

			w.adopt(shipper.AdoptRequest{Match: []*labels.Matcher{
				labels.MustNewMatcher(labels.MatchEqual, "cluster", "sim"), labels.MustNewMatcher(labels.MatchEqual, "region", "west"),
			}})
			w.requireSamples(refunds, old)
		})
	}
}

// The correction of the second mistake only adds a label.
func TestBucketAfterLabelsOfAnotherCluster(t *testing.T) {
	for _, wrong := range [][2]string{{"other", "west"}, {"sim", ""}} {
		withLabels(t, "west", func(w *world, _ []sample) {
			_, own := w.uploadAs("sim", "west", 40)
			w.uploadAs(wrong[0], wrong[1], 30)
			theirs, _ := w.uploadAs(wrong[0], wrong[1], 20)
			w.restart(0)
			w.relabel(wrong[0], wrong[1])
			w.relabel("sim", "west")
			w.requireRefundsAndWarning("no longer match", own)
			for _, b := range w.adopt(shipper.AdoptRequest{DryRun: true}).Blocks {
				require.NotEqual(w, theirs, b.ULID)
			}
			w.forget(theirs)
			w.requireSamples(refunds, own)
			w.restart(0)
			w.requireSamples(refunds, own)
		})
	}
}

func TestBucketWithDownsampledBlocks(t *testing.T) {
	withLabels(t, "", func(w *world, _ []sample) {
		_, raw := w.uploadAs("sim", "", 20)
		covered := w.sidecarUpload("a", orders, raw)
		foreign, _ := w.uploadAs("other", "", 30)
		w.markDownsampled(covered)
		w.markDownsampled(foreign)
		w.restart(0)
		w.requireSamples(refunds, raw)

		only, _ := w.uploadAs("sim", "", 40)
		w.markDownsampled(only)
		for _, region := range []string{"", "west"} {
			w.relabel("sim", region)
			w.requireRefundsAndWarning("only downsampled blocks", raw)
		}
		require.Zero(w, w.gauge("deucalion_ship_missing_blocks"), "nothing is damaged")
		w.must(func(ctx context.Context, p *process) error {
			_, err := samplesOf(ctx, p.longTerm.Gaps.Refuse(gaps.ForPrograms, p.longTerm.Exact), 0, math.MaxInt64, named(refunds))
			require.ErrorContains(w, err, "only downsampled blocks", "remote read cannot show a warning")
			_, err = samplesOf(ctx, p.longTerm.Stored, 0, math.MaxInt64, named(refunds))
			require.NoError(w, err, "the dry run of a delete")
			_, err = samplesOf(ctx, p.longTerm.Queryable, ago(38*day), math.MaxInt64, named(refunds))
			require.NoError(w, err, "a later time range")
			return nil
		})
		require.False(w, slices.ContainsFunc(w.catalog().Gaps, func(g bucket.Gap) bool { return g.ULID != only }))
		w.forget(only)
		w.restart(0)
		w.requireSamples(refunds, raw)
	})
}
