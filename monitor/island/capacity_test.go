// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/monitor/appender"
	own "github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

const (
	seriesPerPod = 250
	// cacheBytesPerPod is the size of a pod's scrape cache.
	cacheBytesPerPod = 225 * seriesPerPod
)

// scrapePod commits a scrape of counters and two native histograms.
func scrapePod(t *testing.T, to storage.AppendableV2, pod int) {
	at, name := time.Now().UnixMilli(), "pod-"+strconv.Itoa(pod)
	slot := entry.ScrapeSlot{Target: uint64(pod + 1), Job: "job", By: 1, Every: time.Minute.Milliseconds()}
	app := to.AppenderV2(appender.WithParams(t.Context(), appender.Params{Claim: entry.WriteOptions{Slot: slot}}))
	n := at / 1000
	for id := range seriesPerPod - 1 {
		var h *histogram.Histogram
		if id < 2 {
			h = &histogram.Histogram{Count: uint64(3 * n), PositiveSpans: []histogram.Span{{Length: 3}}, PositiveBuckets: []int64{n, 0, 0}}
		}
		ls := labels.FromStrings("__name__", "requests_total", "handler", "/api/v1/orders/"+strconv.Itoa(id), "job", "job", "pod", name)
		if _, err := app.Append(0, ls, 0, at, float64(n*int64(id%4)), h, nil, storage.AOptions{}); err != nil {
			require.NoError(t, err, "%s at %s", name, time.Now())
		}
	}
	_, err := app.Append(0, labels.FromStrings("__name__", "up", "pod", name), 0, at, 1, nil, nil, storage.AOptions{MetricFamilyName: "up\xff"})
	require.NoError(t, err)
	require.NoError(t, app.Commit())
}

// fillCluster scrapes pods until a node with a third of their scrape caches is at its series limit.
func fillCluster(t *testing.T, f *fsm.FSM, cacheBytes *int64) (pods int) {
	log := &testnode.Solo{FSM: f}
	_, err := log.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}))
	require.NoError(t, err)
	cluster := appender.New(appender.Options{FSM: f, Clock: testnode.Lone("n1"), Proposer: log})
	for ; ; pods++ {
		limit := float64(f.SeriesCapacity(f.Memory().Allowance(memory.Series))) / (1 + fsm.SeriesReserve)
		if float64(fsm.NominalBytes(f.SeriesCount(), f.LabelBytes())) >= limit {
			return pods
		}
		scrapePod(t, cluster, pods)
		*cacheBytes += cacheBytesPerPod / 3
	}
}

// A node at its series limit stores every scrape of a long outage, in which half of the pods are replaced.
func TestIslandHoldsWhatTheClusterHeld(t *testing.T) {
	const usable, minFree, minutes = 6 << 20, 1 << 30, 5 * 60
	for name, free := range map[string]int64{"free disk": 4 * minFree, "low disk": minFree - 1} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				policy, cacheBytes := testnode.MemoryPolicy(usable), int64(0)
				policy.Track(memory.ScrapeCache, func() int64 { return cacheBytes })
				f, err := fsm.Open(fsm.Options{Dir: t.TempDir(), Storage: own.Options{Manual: true}, Memory: policy}, "")
				require.NoError(t, err)
				t.Cleanup(func() { require.NoError(t, f.Close()) })
				f.Storage().DiskBudget().Configure(diskbudget.Config{
					MinFree: minFree, DiskSpace: func(string) (int64, int64, error) { return free, 1 << 40, nil },
				})
				pods := fillCluster(t, f, &cacheBytes)

				i := islandOn(t, f)
				i.freeze, cacheBytes = f.Storage().Freeze, int64(pods)*cacheBytesPerPod
				policy.Track(memory.Series, i.memoryBytes)
				i.releaseMemtable()
				_, err = f.Storage().FlushOne()
				require.NoError(t, err)
				s := i.store.Load()
				for minute := range minutes {
					time.Sleep(time.Minute)
					first := minute * pods / 2 / minutes
					for n := range pods {
						scrapePod(t, i, first+n)
					}
					require.NoError(t, s.save())
					require.NoError(t, s.db.Maintain(t.Context()))
					require.Less(t, policy.Used(memory.Series)+cacheBytes, int64(usable))
					require.Less(t, i.sampleBytes(), int64(usable/4)) // At the end of a window, all series begin a second chunk.
				}
				kept := countSamples(t, s, pods-1)
				if free > minFree {
					require.Equal(t, minutes, kept)
				} else {
					require.Greater(t, kept, 15)
				}
			})
		})
	}
}

func countSamples(t *testing.T, s *store, pod int) (n int) {
	q, err := s.db.Querier(0, time.Now().UnixMilli())
	require.NoError(t, err)
	defer q.Close()
	set := q.Select(t.Context(), false, nil,
		labels.MustNewMatcher(labels.MatchEqual, "pod", "pod-"+strconv.Itoa(pod)), labels.MustNewMatcher(labels.MatchEqual, "handler", "/api/v1/orders/0"))
	require.True(t, set.Next())
	for it := set.At().Iterator(nil); it.Next() == chunkenc.ValHistogram; {
		n++
	}
	return n
}
