// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/test/testkit/residue"
)

// A selector that names the leaked value stays for as long as a block in the bucket needs it, and then
// leaves every file without another admin call.
func TestBucketForgetsErasedSelector(t *testing.T) {
	const secret = "jane.doe@example.org"
	scenario(t, func(w *world, written []sample) {
		holders := func() (files []string) {
			for name, text := range w.bucket.Objects() {
				if residue.Contains(text, secret) {
					files = append(files, name)
				}
			}
			return append(files, residue.Files(w, w.machines[0].dir, secret)...)
		}
		logins := labels.FromStrings("__name__", "logins", "user", secret)
		w.push(logins, scraped(ago(0), ago(-time.Minute)))
		w.restart(5 * time.Hour)
		w.push(refunds, []sample{{time.Now().UnixMilli(), 1}}) // Uploads follow the newest sample.
		w.awaitCatalog("the upload", func(c bucket.Catalog) bool { return c.Blocks[len(c.Blocks)-1].MaxTime > ago(0) })
		w.wipe(labels.MustNewMatcher(labels.MatchEqual, "user", secret))

		release := w.machines[0].running.Load().fsm.HoldDeletes()
		require.ErrorContains(w, w.erase("held")[0], "needs the selectors")
		require.Len(w, w.machines[0].running.Load().fsm.RecentDeletes(), 1)
		release()
		require.Empty(w, w.erase("released"))
		require.Empty(w, w.machines[0].running.Load().fsm.RecentDeletes())

		time.Sleep(11 * time.Minute) // Until the next listing.
		require.Contains(w, holders(), w.catalog().Record, "the replaced block still needs the selector")
		w.restart(pastGracePeriod)
		time.Sleep(11 * time.Minute)
		require.Empty(w, holders())
		w.requireSamples(logins, nil)
		w.requireSamples(orders, written)
	})
}

// erase does the work of clean_tombstones, and returns what is unfinished.
func (w *world) erase(id string) (unfinished []error) {
	w.must(func(ctx context.Context, p *process) error {
		result, err := p.cluster.Requests.Propose(ctx, entry.EncodeClean(id))
		if err != nil {
			return err
		}
		away, err := p.cluster.Requests.AwaitAll(ctx, result.Index, id)
		unfinished = p.cluster.Maintenance.Erase(ctx, result.Index, away)
		return err
	})
	return unfinished
}
