// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package exemplars

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
)

// The state machine accepts the same exemplars as Prometheus 3.16. If this test fails after a
// Prometheus upgrade, see TestHistogramValidationIsFrozen in package storage.
func TestExemplarValidationIsFrozen(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	e := NewRing(prometheus.NewRegistry())
	e.Reset(20, nil)
	stock, err := tsdb.NewCircularExemplarStorage(20, tsdb.NewExemplarMetrics(nil), 0)
	require.NoError(t, err)
	accepted, rejected := 0, 0
	for i := range 20_000 {
		ls := labels.FromStrings("__name__", fmt.Sprint("m", rng.IntN(8)))
		x := exemplar.Exemplar{Ts: int64(i/50 + rng.IntN(4)), HasTs: true, Value: float64(rng.IntN(3)), Labels: labels.FromStrings("t", fmt.Sprint(rng.IntN(4)))}
		switch rng.IntN(50) {
		case 0:
			x.Labels = labels.FromStrings("t", strings.Repeat("ü", 126+rng.IntN(3)))
		case 1:
			x.Labels = labels.EmptyLabels()
		}
		if e.contents.hashes.has(exemplarHash(hashOf(ls), x)) {
			continue
		}
		want := stock.AddExemplar(ls, x) == nil
		require.Equal(t, want, e.Add(ls, x), "%s %+v", ls, x)
		if want {
			accepted++
		} else {
			rejected++
		}
		require.Equal(t, errors.Is(stock.ValidateExemplar(ls, x), storage.ErrDuplicateExemplar), e.IsNewest(ls, x))
		if i%100 == 0 {
			require.Equal(t, selectSome(t, stock, x.Ts), selectSome(t, e, x.Ts))
		}
	}
	require.Greater(t, accepted, 1000)
	require.Greater(t, rejected, 1000)
	for size, encoded := range map[int]string{1: "\x01", 254: "\xfe", 255: "\xff\xff\x00\x00", 70_000: "\xff\x70\x11\x01"} {
		value := strings.Repeat("a", size)
		want := xxhash.Sum64String("\x08__name__\x01m\x01x" + encoded + value)
		ls := labels.FromStrings("__name__", "m", "x", value)
		require.Equal(t, want, hashOf(ls), size)
		require.Equal(t, want, portableHash(ls), size)
	}
}

func selectSome(t *testing.T, from storage.ExemplarQueryable, at int64) []exemplar.QueryResult {
	q, err := from.ExemplarQuerier(t.Context())
	require.NoError(t, err)
	found, err := q.Select(at-1, at,
		[]*labels.Matcher{labels.MustNewMatcher(labels.MatchRegexp, "__name__", "m[0-4]"), labels.MustNewMatcher(labels.MatchNotEqual, "__name__", "m1")},
		[]*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "__name__", "m7")})
	require.NoError(t, err)
	return found
}

func TestSelectStopsWhenCanceled(t *testing.T) {
	e := NewRing(prometheus.NewRegistry())
	e.Reset(20, nil)
	require.True(t, e.Add(labels.FromStrings("__name__", "m"), exemplar.Exemplar{Ts: 1, HasTs: true, Labels: labels.FromStrings("t", "1")}))
	ctx, cancel := context.WithCancel(t.Context())
	q, err := e.ExemplarQuerier(ctx)
	require.NoError(t, err)
	cancel()
	_, err = q.Select(0, 1, nil)
	require.ErrorIs(t, err, context.Canceled)
}
