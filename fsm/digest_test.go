// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// digestNow computes a digest of the current state. It must be called from the apply goroutine.
func (f *FSM) digestNow(mint, maxt int64) (DigestResult, error) {
	s, err := f.snapshotOfRanges([]entry.TimeRange{{Mint: mint, Maxt: maxt}})
	if err != nil {
		return DigestResult{}, err
	}
	defer s.Release()
	return s.digest(f.local.background.ctx, entry.Digest{Hurry: true, Ranges: []entry.TimeRange{{Mint: mint, Maxt: maxt}}}, nil)
}

func digestOf(t testing.TB, f *FSM) DigestResult {
	t.Helper()
	r, err := f.digestNow(math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	r.Seconds = 0
	return r
}

// compareDigests checks that all replicas have the same digest. It must run last, because a digest
// freezes the memtable, which would disturb the replicas' schedules.
func (w *twin) compareDigests() {
	mint := w.now - 300*minute
	for _, maxt := range []int64{1 << 50, w.now - 100*minute} {
		want, err := w.replicas[0].f.digestNow(mint, maxt)
		require.NoError(w, err)
		for _, r := range w.replicas[1:] {
			got, err := r.f.digestNow(mint, maxt)
			require.NoError(w, err, r.name)
			require.Equal(w, entry.EncodeExpiry(entry.Expiry{Policy: w.model.retention.Hiding()}), entry.EncodeExpiry(entry.Expiry{Policy: got.Policy}), r.name)
			got.Seconds, got.Policy = want.Seconds, want.Policy // Compiled regular expressions cannot be compared.
			require.Equal(w, want, got, "%s: digest", r.name)
		}
	}
}

func applyAll(t testing.TB, f *FSM, log [][]byte, after func(i int)) {
	t.Helper()
	for i, e := range log {
		r := f.Apply(uint64(i+1), 1, e)
		require.Empty(t, r.Err)
		f.Publish(uint64(i+1), 1)
		if after != nil {
			after(i)
		}
	}
}

// Empty histogram buckets must not affect the digest. A chunk may have to store them, and chunk
// boundaries differ between nodes.
func TestDigestOfEmptyBuckets(t *testing.T) {
	log := [][]byte{entry.EncodeSettings(entry.Settings{OutOfOrderWindow: time.Hour})}
	for k := range int64(8) {
		e := &entry.Append{Series: []record.RefSeries{refSeries(0, labels.FromStrings(model.MetricNameLabel, "gaps"))}}
		e.Fresh.Add(0, storage.Sample{T: base + k*30_000, H: &histogram.Histogram{
			Count: uint64(2 + 3*k), Sum: 1, PositiveSpans: []histogram.Span{{Offset: 1, Length: 4}},
			PositiveBuckets: []int64{1 + k, -1, 1 - k, -1 + k},
		}})
		log = append(log, e.Encode())
	}
	plain, frozen := newFSM(t, ""), newFSM(t, "")
	applyAll(t, plain, log, nil)
	applyAll(t, frozen, log, func(int) { frozen.replicated.store.Freeze() })
	require.Equal(t, digestOf(t, plain), digestOf(t, frozen))
}

func TestDigestSeesEveryChange(t *testing.T) {
	digest := func(change func(*entry.Append, *entry.Settings)) DigestResult {
		e, s := goldenFresh(), goldenSettings()
		change(e, &s)
		f := newFSM(t, "")
		applyAll(t, f, [][]byte{entry.EncodeSettings(s), e.Encode()}, nil)
		return digestOf(t, f)
	}
	want := digest(func(*entry.Append, *entry.Settings) {})
	for name, change := range map[string]func(*entry.Append, *entry.Settings){
		"value":          func(e *entry.Append, _ *entry.Settings) { e.Fresh.Floats[0].V = math.Nextafter(1.5, 2) },
		"sign of zero":   func(e *entry.Append, _ *entry.Settings) { e.Fresh.Floats[0].V = math.Copysign(0, -1) },
		"time":           func(e *entry.Append, _ *entry.Settings) { e.Fresh.Floats[0].T++ },
		"stale":          func(e *entry.Append, _ *entry.Settings) { e.Fresh.Floats[1].V = math.NaN() },
		"label":          func(e *entry.Append, _ *entry.Settings) { e.Series[0].Labels = labels.FromStrings("a", "b") },
		"missing sample": func(e *entry.Append, _ *entry.Settings) { e.Fresh.Floats = e.Fresh.Floats[:2] },
		"count": func(e *entry.Append, _ *entry.Settings) {
			e.Fresh.Histograms[0][0].H.Count++
			e.Fresh.Histograms[0][0].H.ZeroCount++
		},
		"offset":    func(e *entry.Append, _ *entry.Settings) { e.Fresh.Histograms[0][0].H.PositiveSpans[1].Offset++ },
		"sum":       func(e *entry.Append, _ *entry.Settings) { e.Fresh.Histograms[0][0].H.Sum++ },
		"threshold": func(e *entry.Append, _ *entry.Settings) { e.Fresh.Histograms[0][0].H.ZeroThreshold *= 2 },
		"bucket": func(e *entry.Append, _ *entry.Settings) {
			e.Fresh.FloatHistograms[0][0].FH.PositiveBuckets[1] += 0.25
			e.Fresh.FloatHistograms[0][0].FH.Count += 0.25
		},
		"gauge":         func(e *entry.Append, _ *entry.Settings) { e.Fresh.FloatHistograms[0][0].FH.CounterResetHint = 0 },
		"custom values": func(e *entry.Append, _ *entry.Settings) { e.Fresh.Histograms[1][0].H.CustomValues[2] = 11 },
	} {
		got := digest(change)
		require.NotEqual(t, want.Ranges[0].Hash, got.Ranges[0].Hash, name)
	}
	for name, change := range map[string]func(*entry.Append, *entry.Settings){
		"exemplar": func(e *entry.Append, _ *entry.Settings) { e.Fresh.Exemplars[0].V++ },
		"metadata": func(e *entry.Append, _ *entry.Settings) { e.Metadata[0].Unit = "bytes" },
		"metadata order": func(e *entry.Append, _ *entry.Settings) {
			e.Metadata = append(e.Metadata, entry.Metadata{Family: "new", Metadata: metadata.Metadata{}})
		},
		"window":  func(_ *entry.Append, s *entry.Settings) { s.OutOfOrderWindow++ },
		"cluster": func(_ *entry.Append, s *entry.Settings) { s.ClusterID = "x" },
	} {
		got := digest(change)
		require.NotEqual(t, want.StateHash, got.StateHash, name)
		require.Equal(t, want.Ranges, got.Ranges, name)
	}
	same := digest(func(e *entry.Append, _ *entry.Settings) {
		h := e.Fresh.Histograms[0][0].H // The same buckets, with an explicit empty one.
		h.PositiveSpans, h.PositiveBuckets = []histogram.Span{{Offset: 0, Length: 4}}, []int64{1, 1, -2, 1}
	})
	require.Equal(t, want, same, "the layout of spans must not affect the digest")
}

func waitDigest(t *testing.T, f *FSM, id string) DigestResult {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	r, err := f.WaitDigest(ctx, id)
	require.NoError(t, err)
	return r
}

func TestDigestEntry(t *testing.T) {
	f, l := newSingleNode(t)
	put(t, f, l, name("x"), base, 1)
	put(t, f, l, name("x"), base+5_000, 2)
	whole := []entry.TimeRange{{Mint: math.MinInt64, Maxt: math.MaxInt64}, {Mint: base, Maxt: base}}
	index := l.apply(t, entry.EncodeDigest(entry.Digest{ID: "a", Hurry: true, Ranges: whole})).Index
	put(t, f, l, name("x"), base+10_000, 3) // Applied after the digest entry, so not included.
	a := waitDigest(t, f, "a")
	require.Empty(t, a.Err)
	require.Equal(t, index, a.Index)
	require.EqualValues(t, 2, a.Ranges[0].Samples)
	require.EqualValues(t, 1, a.Ranges[1].Samples)
	_, err := f.WaitDigest(t.Context(), "b")
	require.ErrorIs(t, err, ErrUnknownTask)

	// Only one throttled digest runs at a time. Simulate one that is still running.
	running, abandoned := f.local.digests.results.begin("slow", maxDigestResults), false
	f.local.digests.throttled.Store(&digestRun{running, func() { abandoned = true }})
	l.apply(t, entry.EncodeDigest(entry.Digest{ID: "b"}))
	b := waitDigest(t, f, "b")
	require.True(t, b.Busy)
	require.NotEmpty(t, b.Err)
	l.apply(t, entry.EncodeDigest(entry.Digest{ID: "user", Hurry: true}))
	require.Empty(t, waitDigest(t, f, "user").Err, "a background check must not keep a user waiting")
	require.False(t, abandoned)

	// Once its caller has left, it gives way to the next one.
	left, leave := context.WithCancel(t.Context())
	leave()
	_, err = f.WaitDigest(left, "slow")
	require.ErrorIs(t, err, context.Canceled)
	for i := range maxDigestResults {
		l.apply(t, entry.EncodeDigest(entry.Digest{ID: fmt.Sprint(i)}))
		require.Empty(t, waitDigest(t, f, fmt.Sprint(i)).Err)
	}
	require.True(t, abandoned)
	_, err = f.WaitDigest(t.Context(), "a")
	require.ErrorIs(t, err, ErrUnknownTask, "only the newest results must be kept")

	// Replayed digest entries are skipped, so they cannot block a new one.
	g := newFSM(t, "")
	g.SetReplayEnd(uint64(l.len()), 1)
	l.catchUp(g)
	require.Empty(t, g.local.digests.results.jobs.known)
	l.apply(t, entry.EncodeDigest(entry.Digest{ID: "new", Ranges: whole}))
	l.catchUp(g)
	want, got := waitDigest(t, f, "new"), waitDigest(t, g, "new")
	require.Empty(t, got.Err)
	require.Equal(t, want.Ranges, got.Ranges)
	require.Equal(t, want.StateHash, got.StateHash)
}

// A digest reports a corrupt block, but does not stop the node.
func TestDigestOfCorruptBlock(t *testing.T) {
	f, l := fixedState(t)
	files, err := filepath.Glob(filepath.Join(f.opts.Dir, "live", "*", "chunks", "000001"))
	require.NoError(t, err)
	require.NotEmpty(t, files)
	file, err := os.OpenFile(files[0], os.O_RDWR, 0)
	require.NoError(t, err)
	defer file.Close()
	b := make([]byte, 1)
	_, err = file.ReadAt(b, 100)
	require.NoError(t, err)
	_, err = file.WriteAt([]byte{b[0] ^ 4}, 100)
	require.NoError(t, err)
	l.apply(t, entry.EncodeDigest(entry.Digest{ID: "a", Hurry: true, Ranges: []entry.TimeRange{{Mint: 0, Maxt: math.MaxInt64}}}))
	r := waitDigest(t, f, "a")
	require.Contains(t, r.Err, "checksum")
	require.False(t, r.Busy)
	require.NoError(t, f.Err())
}
