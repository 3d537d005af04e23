// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/history/store"
)

// Each rewrite takes longer than the owner record counts as recent.
func TestBucketSweepsBetweenLongRewrites(t *testing.T) {
	scenario(t, func(w *world, written []sample) {
		before := w.catalog().Blocks
		w.bucket.indexUploadMinutes.Store(25)
		for _, b := range before[:3] {
			w.deleteRange(named(orders), b.MinTime, b.MinTime)
			written = slices.DeleteFunc(written, func(x sample) bool { return x.t == b.MinTime })
		}
		time.Sleep(30 * time.Minute)
		require.True(w, slices.ContainsFunc(w.catalog().Blocks, func(b bucket.Block) bool { return b.Masked }), "rewrites remain")
		require.True(w, w.isMarked(before[0].ULID))

		// A new leader repeats only the rewrite that was interrupted.
		first := w.catalog().Blocks[0]
		w.restart(0)
		time.Sleep(55 * time.Minute)
		require.Equal(w, first.ULID, w.catalog().Blocks[0].ULID)
		require.True(w, w.isMarked(before[1].ULID) && w.isMarked(before[2].ULID))
		w.requireSamples(orders, written)
	})
}

func TestHiddenBlocksAreCountedOnce(t *testing.T) {
	scenario(t, func(w *world, _ []sample) {
		w.bucketRetention = 365 * day
		w.dropLocal()
		w.restart(pastGracePeriod)
		blocks := w.catalog().Blocks
		hidden := func() (samples int64, incomplete string) {
			h := w.machines[0].running.Load().longTerm.Retention.HiddenSamples()
			samples, _ = h.Total()
			return samples, h.Incomplete
		}
		forgetCache := func() { w.machines[0].running.Load().longTerm.Exact.(*store.Samples).Store.Tidy(bucket.Catalog{}) }

		w.bucket.archived.Store(blocks[0].ULID.String(), true)
		forgetCache()
		w.bucketRetention = 2 * day
		w.restart(0)
		some, incomplete := hidden()
		require.Positive(w, some, "a block that fails must not hide the others")
		require.Contains(w, incomplete, blocks[0].ULID.String())

		w.bucket.archived.Clear()
		w.bucket.archived.Store(blocks[1].ULID.String(), true)
		forgetCache()
		time.Sleep(11 * time.Minute)
		all, incomplete := hidden()
		require.Empty(w, incomplete, "a block was read again")
		require.Greater(w, all, some)
	})
}

func TestAdoptionWaitsForALongListing(t *testing.T) {
	scenario(t, func(w *world, _ []sample) {
		w.stopAll()
		for i := range uint64(2000) {
			id := ulid.MustNew(i+1, nil)
			w.setObject(id, "meta.json", fmt.Sprintf(`{"ulid":%q,"version":1,"thanos":{"labels":{"cluster":"other"}}}`, id))
		}
		w.bucket.rates.Store(&faultRates{slow: 2 * time.Second})
		next := w.neighbor("replacement", w.storageFlags)
		next.startNodes(1)
		defer next.stopAll()
		next.awaitHealthy()
		_, err := next.machines[0].running.Load().longTerm.Admin.Adopt(w.Context(), shipper.AdoptRequest{DryRun: true})
		require.NoError(w, err)
	})
}
