// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/digest"
	own "github.com/deucaliondb/deucalion/storage"
)

// storeWithScrapes returns a store with one scrape every 10 seconds for each value of up.
func storeWithScrapes(t *testing.T, first int64, up ...float64) *store {
	s := openTestStore(t)
	for n, v := range up {
		app, at, x := s.db.disk.Load().Appender(t.Context()), first+int64(n)*10_000, 0.0
		if v == 0 {
			x = math.Float64frombits(value.StaleNaN)
		}
		_, upErr := app.Append(0, labels.FromStrings("__name__", "up"), at, v)
		_, xErr := app.Append(0, labels.FromStrings("__name__", "x"), at, x)
		require.NoError(t, errors.Join(upErr, xErr, app.Commit()))
	}
	return s
}

func TestRulesPreferSuccessfulScrapes(t *testing.T) {
	former, state := &Island{}, openTestStore(t)
	former.store.Store(storeWithScrapes(t, 10_000, 1, 0, 1, 0))
	leader := leaderWithGap(former, outage{time.UnixMilli(0), time.UnixMilli(50_000)})
	leader.store.Store(storeWithScrapes(t, 10_003, 0, 1, 0))
	g := leader.gap.Load()
	routes := map[string]*Island{"former": leaderWithGap(former, outage{}), "leader": leaderWithGap(leader, outage{})}
	leader.askPeer = func(ctx context.Context, id, method, uri string, h http.Header, body io.Reader) (*http.Response, error) {
		return routes[id].askPeer(ctx, id, method, uri, h, body)
	}
	g.islands = append(g.islands, peer{"leader", nodeStatus{Newest: g.To}})
	want := []int64{10_000, 20_003, 30_000, 40_000}
	for range 2 {
		got, err := selectAll(t, ruleQuerier(t, leader, state.db), 0)
		require.NoError(t, err)
		require.Equal(t, map[string][]int64{"up": want, "x": want}, got)
		slices.Reverse(g.islands)
	}
}

func TestMergeCanSkipFailedScrapes(t *testing.T) {
	local, state := storeWithScrapes(t, 10_000, 1, 0, 1, 0), storeWithScrapes(t, 10_003, 1)
	for skipFailed, want := range map[bool][]int64{true: {30_000}, false: {20_000, 30_000, 40_000}} {
		dir := t.TempDir()
		_, err := local.writeMissing(t.Context(), state.db, filepath.Join(dir, ulid.Make().String()), 0, 50_000, digest.NewPacer(true), skipFailed)
		require.NoError(t, err)
		require.Equal(t, map[string][]int64{"up": want, "x": want}, timestampsByMetric(t, dir))
	}
}

// cAdvisor exposes the time of its last measurement, so two scrapes can fall into one interval.
func TestIrregularTimestampsAreNoDuplicates(t *testing.T) {
	const before, after = 60, 2 // Scrapes that the cluster has stored.
	rng, ls := rand.New(rand.NewPCG(1, 1)), labels.FromStrings("__name__", "x")
	for range 1000 {
		lost := 1 + rng.IntN(10)
		all := make([]own.Sample, before+lost+after)
		for n := range all {
			all[n].T = int64(n)*15_000 + rng.Int64N(13_000)
		}
		known := slices.Concat(all[:before], all[before+lost:])
		local := all[before : before+lost+rng.IntN(2)] // Both may have made the last scrape.
		require.Equal(t, local[:lost], filter{}.appendMissing(nil, ls, local, known))
	}

	// In this new series, one gap is almost five times another.
	local, known := []own.Sample{{T: 93_239}}, []own.Sample{{T: 25_020}, {T: 30_507}, {T: 55_604}, {T: 61_352}, {T: 89_887}}
	require.Equal(t, local, filter{}.appendMissing(nil, ls, local, known))

	// A rule reads only a few samples.
	local, known = []own.Sample{{T: 26_000}, {T: 47_300}}, []own.Sample{{T: 52_000}, {T: 75_100}}
	require.Equal(t, local, filter{}.appendMissing(nil, ls, local, known))
	marker := own.Sample{T: 72_000, V: math.Float64frombits(value.StaleNaN)}
	require.Equal(t, local, filter{}.appendMissing(nil, ls, append(local, marker), known), "another node has reached the target")
}
