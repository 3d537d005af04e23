// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package differential

import (
	"context"
	"errors"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/query/planner"
	"github.com/deucaliondb/deucalion/internal/query/resultcache"
	"github.com/deucaliondb/deucalion/internal/testkit/testseed"
	"github.com/deucaliondb/deucalion/internal/util/journal"
)

type storeChanges struct{ *journal.Journal }

func (storeChanges) Untracked(context.Context, *promstorage.SelectHints, []*labels.Matcher) bool {
	return false
}

// A random query whose range moves has the same values, annotations and errors with the result cache
// as without it.
func TestRandomRefreshes(t *testing.T) {
	testseed.Run(t, seedEnv, func(t *testing.T, seed uint64) {
		r := newRandom(seed, 0)
		store := loadStore(t, r, generateSeries(r, 1))
		var requests, hits int
		for i := 1; i <= queriesPerSeed/2; i++ {
			r := newRandom(seed, i)
			q := generateRequest(r, 1)
			if q.step == 0 || q.memory > 0 {
				continue
			}
			if q.perStepStats = false; r.oneIn(3) && !q.expr.has(peakVaries) {
				q.limits.samples = int64(askOurs(t, store, q).stats.PeakSamples) * oneOf[int64](r, 1, 2, 3)
			}
			cache := resultcache.New(resultcache.Options{Source: storeChanges{store.Changes()}, MaxBytes: 1 << 30})
			for range 4 {
				cached := q
				cached.cache = cache
				want, got := askOurs(t, store, q), askOurs(t, store, cached)
				if requests++; got.method == planner.Cached {
					hits++
				}
				failIf(t, compareCached(q, want, got), q, got, "our store, without the cache")
				shift, changed := oneOf[int64](r, 0, 1, 1, 5, 20, -3), randomTime(r)
				q.start += shift * q.step
				q.end = max(q.start, q.end+oneOf(r, shift, shift, 0, 40)*q.step)
				store.Changes().Record(journal.Range{From: changed, To: changed})
			}
		}
		t.Logf("%d of %d requests were cached", hits, requests)
		require.Greater(t, hits, requests/5)
	})
}

func compareCached(q request, want, got outcome) error {
	if want.method == planner.Streamed { // Nothing is random then.
		q.expr.traits = 0
	}
	if want.err != nil || got.err != nil {
		return compareErrors(q, want, got)
	}
	p := precisionFor(q)
	p.anyLayout = true // Responses omit empty buckets.
	return errors.Join(p.compareValues(want, got), compareAnnotations(q, want, got))
}
