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
	"github.com/deucaliondb/deucalion/fsm/families"
	"github.com/deucaliondb/deucalion/storage"
)

// writeMetadata writes a sample with the metadata of a family, at a time in minutes after base. It
// reports whether the metadata was included in the log entry.
func writeMetadata(t *testing.T, f *FSM, l *raftLog, at int64, family, help string) bool {
	t.Helper()
	n := l.len()
	commit(t, f, l, func(b *Batch) {
		b.Series(name("x"))
		// Unique, so that it is never a retry.
		b.Add(storage.Sample{T: base + at*minute + int64(n), V: 1})
		b.Metadata(family, metadata.Metadata{Help: help})
	})
	es := decodeAppends(t, l, n)
	require.Len(t, es, 1)
	return len(es[0].Metadata) > 0
}

// Metadata that clients stop sending expires as sample time advances, which frees its space.
// Metadata beyond the total or per-family limit is not written to the log.
func TestMetadataExpires(t *testing.T) {
	f, l := newSingleNode(t)
	expire := func(at int64) {
		writeMetadata(t, f, l, at, "", "") // Advance the sample time.
		l.apply(t, entry.EncodeCutoff(base-1))
	}
	expire(0)
	help := strings.Repeat("x", families.MaxMetadataText/1000)
	n := 0
	for ; writeMetadata(t, f, l, 0, fmt.Sprint("family", n), help); n++ {
	}
	require.InDelta(t, 1000, n, 10)
	require.Len(t, f.MetricMetadata(), n)
	require.False(t, writeMetadata(t, f, l, 1, "late", help), "metadata beyond the size limit must not be written")
	require.False(t, writeMetadata(t, f, l, 1, "family0", help), "known metadata must not be written again")

	live := func(at int64) {
		require.True(t, writeMetadata(t, f, l, at, "family0", help), "metadata must be written once per period")
		require.False(t, writeMetadata(t, f, l, at, "family0", help))
		for i := range 2 * families.MaxPerFamily {
			require.Equal(t, i < families.MaxPerFamily, writeMetadata(t, f, l, at, "conflicting", fmt.Sprint(i)))
		}
	}
	expire(61)
	require.Len(t, f.MetricMetadata(), n, "the old generation must still be visible")
	live(62)
	require.True(t, writeMetadata(t, f, l, 63, "late", help), "expiry must free space")
	expire(125)
	for _, f := range []*FSM{f, newFSM(t, persist(t, f))} {
		require.Len(t, f.MetricMetadata(), 3)
		require.Len(t, f.MetricMetadata()["conflicting"], families.MaxPerFamily)
	}
	live(126)
	expire(190)
	require.Len(t, f.MetricMetadata(), 2)
	require.Equal(t, f.replicated.metadata.view(), newFSM(t, persist(t, f)).replicated.metadata.view())
}

// A target exposes its newest exemplars at every scrape, but they are written to the log only once.
func TestExemplarsAreWrittenOnce(t *testing.T) {
	f, l := newSingleNode(t)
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
		e := decodeAppends(t, l, n)[0]
		require.Equal(t, i == 0, len(e.Known.Exemplars)+len(e.Fresh.Exemplars) == 2)
	}
	xs := f.replicated.exemplars.Copy()
	require.Len(t, xs, 2)
}

// An absurd MaxExemplars, such as a typo in one node's configuration, must not crash all nodes for
// as long as the entry is in the log.
func TestTooManyExemplars(t *testing.T) {
	f, l := newSingleNode(t)
	for _, n := range []int64{1 << 40, math.MaxInt64} {
		l.apply(t, entry.EncodeSettings(entry.Settings{MaxExemplars: n}))
		addExemplar(f, name("x"), exemplarAt(base, 1))
		require.Equal(t, n, f.Settings().MaxExemplars)
		want := exemplarDump(t, f)
		require.NotEmpty(t, want)
		require.Equal(t, want, exemplarDump(t, newFSM(t, persist(t, f))))
		l.apply(t, entry.EncodeSettings(entry.Settings{MaxExemplars: 10}))
		require.Equal(t, want, exemplarDump(t, f))
	}
}
