// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNoChangeIsMissed(t *testing.T) {
	var j Journal
	var all []ChangeRange
	rng := rand.New(rand.NewPCG(1, 1))
	for range 4 * maxSegments {
		from := rng.Int64N(2e9) - 1e9
		r := ChangeRange{from, from + rng.Int64N(1e5)}
		j.Begin(r)
		require.Equal(t, []ChangeRange{r}, j.Since(j.Version()), "a change in progress")
		j.End()
		all = append(all, r)
		version := rng.IntN(len(all))
		r = all[version+rng.IntN(len(all)-version)]
		require.True(t, slices.ContainsFunc(j.Since(uint64(version)), func(x ChangeRange) bool { return x.From <= r.From && r.To <= x.To }))
	}
	j.Record(AllTimes)
	require.Equal(t, []ChangeRange{AllTimes}, j.Since(j.Version()-1))
}

func TestSteadyIngestionChangesOnlyTheNewestPart(t *testing.T) {
	const seconds = 24 * 3600
	var j Journal
	for s := range int64(seconds) {
		j.Record(ChangeRange{s * 1000, s * 1000})
	}
	for _, age := range []int64{10, 600, seconds} {
		changed := j.Since(uint64(seconds - age))
		require.Len(t, changed, 1)
		require.GreaterOrEqual(t, changed[0].From, (seconds-age-age/10)*1000-resolution)
	}
}
