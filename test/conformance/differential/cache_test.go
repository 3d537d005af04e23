// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"context"
	"errors"
	"math"
	"strconv"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

type storeChanges struct{ *storage.Journal }

func (storeChanges) Untracked(context.Context, *promstorage.SelectHints, []*labels.Matcher) bool {
	return false
}

// A random query whose range moves has the same values, annotations and errors with the result cache
// as without it.
func TestRandomRefreshes(t *testing.T) {
	testseed.Run(t, func(t *testing.T, seed uint64) {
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
			cache := query.NewCache(query.CacheOptions{Source: storeChanges{store.Changes()}, MaxBytes: 1 << 30})
			for range 4 {
				cached := q
				cached.cache = cache
				want, got := askOurs(t, store, q), askOurs(t, store, cached)
				requests++
				if got.method == query.Cached {
					hits++
				}
				failIf(t, compareCached(q, want, got), q, got, "our store, without the cache")
				shift, changed := oneOf[int64](r, 0, 1, 1, 5, 20, -3), randomTime(r)
				q.start += shift * q.step
				q.end = max(q.start, q.end+oneOf(r, shift, shift, 0, 40)*q.step)
				store.Changes().Record(storage.ChangeRange{From: changed, To: changed})
			}
		}
		t.Logf("%d of %d requests were cached", hits, requests)
		require.Greater(t, hits, requests/5)
	})
}

// Churn changes the order of the groups, which prevents reuse only if it can change the result.
func TestRefreshWithChurn(t *testing.T) {
	const step = 60_000
	var all []series
	add := func(name, instance, pod string, end int64, at func(int64) storage.Sample) {
		s := series{labels: labels.FromStrings("__name__", name, "instance", instance, "pod", pod)}
		for i := range end {
			x := at(i)
			x.T = dataStart + i*step
			s.samples = append(s.samples, x)
		}
		all = append(all, s)
	}
	for name, values := range map[string][]float64{
		"usual": {0.1, 0.7, 1e6, 0, 0.3}, "wide": {1e100, 1e50, -1e100, 1, -1e50}, "tied": {1, 1, 1, 1, 1},
		"zeros": {0, 0, 0, 0, math.Copysign(0, -1)},
	} {
		for pod, v := range values {
			add(name, "b", strconv.Itoa(pod), 100, func(int64) storage.Sample { return storage.Sample{V: v} })
		}
		// This series puts the last pod first, until it leaves the range.
		add(name, "a", "4", 3, func(int64) storage.Sample { return storage.Sample{V: values[4]} })
	}
	add("h", "a", "0", 100, func(i int64) storage.Sample {
		n := float64(i%61 + 1)
		return storage.Sample{FH: &histogram.FloatHistogram{Count: n, ZeroCount: n, Sum: n}}
	})
	store := openStore(t)
	write(t, store, all)
	for text, reused := range map[string]bool{
		"sum(max by (pod) (usual))":                                               true,
		"sort_desc(sum(max by (pod) (usual)))":                                    true,
		"topk(2, max by (pod) (usual))":                                           true,
		"sum(usual * on (pod) group_left topk by (pod) (1, max by (pod) (tied)))": true,
		"sum(usual or tied)":                                                      true,
		"time() - timestamp(usual)":                                               true,
		"absent(usual)":                                                           true,
		"histogram_count(h)":                                                      true,
		"histogram_count(sum(rate(h[5m])))":                                       true,
		"histogram_count(sum_over_time(h[5m]))":                                   false,
		"sum(max by (pod) (wide))":                                                false,
		"topk(2, max by (pod) (tied))":                                            false,
		"min(max by (pod) (zeros))":                                               false,
		"avg(max by (pod) (usual))":                                               false,
		"quantile(0.5, max by (pod) (usual))":                                     false,
	} {
		q := request{expr: expr{text: text}, start: dataStart, end: dataStart + 60*step, step: 5 * step, lookback: 5 * time.Minute, cpus: 1}
		q.cache = query.NewCache(query.CacheOptions{Source: storeChanges{store.Changes()}, MaxBytes: 1 << 20})
		askOurs(t, store, q)
		q.start, q.end = q.start+10*step, q.end+10*step
		got := askOurs(t, store, q)
		q.cache = nil
		require.NoError(t, compareCached(q, askOurs(t, store, q), got), text)
		require.Equal(t, reused, got.method == query.Cached, text)
	}
}

func compareCached(q request, want, got outcome) error {
	if want.method == query.Streamed { // Nothing is random then.
		q.expr.traits = 0
	}
	if want.err != nil || got.err != nil {
		return compareErrors(q, want, got)
	}
	p := precisionFor(q)
	p.anyLayout = true // Responses omit empty buckets.
	return errors.Join(p.compareValues(want, got), compareAnnotations(q, want, got))
}
