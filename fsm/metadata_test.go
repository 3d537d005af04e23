// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// described mentions the metadata of a family in a write at a time, in minutes from base, and tells whether it got into the
// log.
func described(t *testing.T, f *FSM, l *raftLog, at int64, family, help string) bool {
	t.Helper()
	n := l.len()
	commit(t, f, l, func(b *Batch) {
		b.Series(name("x"))
		b.Add(storage.Sample{T: base + at*minute + int64(n), V: 1}) // none is a retry
		b.Metadata(family, metadata.Metadata{Help: help})
	})
	es := decoded(t, l, n)
	require.Len(t, es, 1)
	return len(es[0].Metadata) > 0
}

// What nobody mentions any more is forgotten, with the time of the log, and makes room. What finds no room, or is one of
// too many different help texts, is not written again and again.
func TestMetadataExpires(t *testing.T) {
	f, l := alone(t)
	expire := func(at int64) {
		described(t, f, l, at, "", "") // the time of the log goes on
		l.apply(t, entry.EncodeCutoff(base-1))
	}
	expire(0)
	help := strings.Repeat("x", maxMetadata/1000)
	n := 0
	for ; described(t, f, l, 0, fmt.Sprint("family", n), help); n++ {
	}
	require.InDelta(t, 1000, n, 10)
	require.Len(t, f.MetricMetadata(), n)
	require.False(t, described(t, f, l, 1, "late", help), "there is no room")
	require.False(t, described(t, f, l, 1, "family0", help), "it is known")

	live := func(at int64) {
		require.True(t, described(t, f, l, at, "family0", help), "once in a while it is written again")
		require.False(t, described(t, f, l, at, "family0", help))
		for i := range 2 * maxPerFamily {
			require.Equal(t, i < maxPerFamily, described(t, f, l, at, "quarrel", fmt.Sprint(i)))
		}
	}
	expire(61)
	require.Len(t, f.MetricMetadata(), n, "it is shown for a while")
	live(62)
	require.True(t, described(t, f, l, 63, "late", help), "there is room again")
	expire(125)
	for _, f := range []*FSM{f, newFSM(t, persist(t, f))} {
		require.Len(t, f.MetricMetadata(), 3)
		require.Len(t, f.MetricMetadata()["quarrel"], maxPerFamily)
	}
	live(126)
	expire(190)
	require.Len(t, f.MetricMetadata(), 2)
	require.Equal(t, f.metadata.copy(), newFSM(t, persist(t, f)).metadata.copy())
}

// A target shows its newest exemplars at each scrape: they are written once.
func TestExemplarsAreWrittenOnce(t *testing.T) {
	f, l := alone(t)
	l.apply(t, entry.EncodeSettings(entry.Settings{MaxExemplars: 10}))
	for i := range int64(3) {
		n := l.len()
		out := commit(t, f, l, func(b *Batch) {
			b.Series(name("x"))
			b.Add(storage.Sample{T: base + i, V: 1})
			for k := range int64(2) {
				b.Exemplar(exemplar.Exemplar{Labels: labels.FromStrings("trace", fmt.Sprint(k)), Ts: base + k, HasTs: true, Value: 7})
			}
		})
		require.Equal(t, 2, out.Exemplars)
		e := decoded(t, l, n)[0]
		require.Equal(t, i == 0, len(e.Known.Exemplars)+len(e.Fresh.Exemplars) == 2)
	}
	xs := f.Ring.Copy()
	require.Len(t, xs, 2)
}

// A typing error in the configuration of one node must not stop all of them for as long as it is in the log.
func TestTooManyExemplars(t *testing.T) {
	if testing.Short() {
		t.Skip("reserves hundreds of megabytes")
	}
	f, l := alone(t)
	for _, n := range []int64{1 << 40, math.MaxInt64} {
		l.apply(t, entry.EncodeSettings(entry.Settings{MaxExemplars: n}))
		f.Ring.Add(name("x"), exemplarAt(base, 1))
		require.Equal(t, n, f.Settings().MaxExemplars)
		want := exemplarDump(t, f)
		require.NotEmpty(t, want)
		require.Equal(t, want, exemplarDump(t, newFSM(t, persist(t, f))))
		l.apply(t, entry.EncodeSettings(entry.Settings{MaxExemplars: 10}))
		require.Equal(t, want, exemplarDump(t, f))
	}
}
