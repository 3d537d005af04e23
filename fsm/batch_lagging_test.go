// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// A node that lags behind the log reports the same outcome to its clients as any other node, and
// does not make them wait until it has caught up.
func TestBatchOnLaggingNode(t *testing.T) {
	f, l := newSingleNode(t)
	put(t, f, l, name("x"), base, 1)
	put(t, f, l, name("idle"), base, 1)
	behind := newFSM(t, "")
	l.catchUp(behind)
	put(t, f, l, name("x"), base+1000, 2)
	put(t, f, l, name("y"), base+1000, 2)
	fill := func(b *Batch) {
		b.Series(name("x"))
		b.Add(storage.Sample{T: base, V: 1})        // A retry; both nodes have the sample.
		b.Add(storage.Sample{T: base, V: 3})        // A different value; both nodes have the sample.
		b.Add(storage.Sample{T: base + 500, V: 1})  // Out of order.
		b.Add(storage.Sample{T: base + 1000, V: 2}) // A retry; only the leader has the sample.
		// A different value; only the leader has the sample.
		b.Add(storage.Sample{T: base + 1000, V: 3})
		b.Series(name("y"))
		b.Add(storage.Sample{T: base + 500, V: 1})
		b.Add(storage.Sample{T: base + 2000, V: 1})
		b.Add(storage.Sample{T: base - 7_200_000, V: 1})
		b.Series(name("idle"))
		b.Add(storage.Sample{T: base - 7_200_000, V: 1})
	}
	want := map[Reason]int{Duplicate: 2, OutOfOrder: 2, TooOld: 2}
	for _, node := range []*FSM{behind, f} {
		start := time.Now()
		out := commit(t, node, l, fill)
		require.Less(t, time.Since(start), deadline/2)
		require.Equal(t, want, out.Refused)
		require.Equal(t, 3, out.Floats)
		require.NotZero(t, out.Index)
	}
	require.Equal(t, "0=1 1000=2", floatsOf(t, f, name("x")))
	require.Equal(t, "1000=2 2000=1", floatsOf(t, f, name("y")))
}

// A wider out-of-order window admits samples that a lagging node still considers too old.
func TestBatchOnLaggingNodeAfterSettingsChange(t *testing.T) {
	f, l := newSingleNode(t)
	put(t, f, l, name("x"), base+7_200_000, 1)
	behind := newFSM(t, "")
	l.catchUp(behind)
	setWindow(t, l, 3*time.Hour)
	l.onRead = func() { l.catchUp(behind) }
	out := commit(t, behind, l, func(b *Batch) {
		b.Series(name("x"))
		b.Add(storage.Sample{T: base, V: 1})
		b.Series(name("new"))
		b.Add(storage.Sample{T: base, V: 1})
		b.Add(storage.Sample{T: base - 7_200_000, V: 1})
	})
	require.Equal(t, 2, out.Floats)
	require.Equal(t, map[Reason]int{TooOld: 1}, out.Refused)
	require.Equal(t, "0=1 7200000=1", floatsOf(t, f, name("x")))
}

// A sample that is repeated within a request is rejected each time if its first occurrence is.
func TestBatchRepeatsOfRejectedSamples(t *testing.T) {
	f, l := newSingleNode(t)
	behind := newFSM(t, "")
	l.catchUp(behind)
	put(t, f, l, name("x"), base, 1)
	for _, node := range []*FSM{behind, f} {
		out := commit(t, node, l, func(b *Batch) {
			for range 3 {
				b.Series(name("x"))
				b.Add(storage.Sample{T: base, V: 2})
				b.Add(storage.Sample{T: base - 1, H: tsdbutil.GenerateTestHistogram(1)})
			}
		})
		require.Zero(t, out.Floats)
		require.Zero(t, out.Histograms)
		require.Equal(t, map[Reason]int{Duplicate: 3, OutOfOrder: 3}, out.Refused)
		require.Len(t, out.RefusedSamples, 6)
	}
}

// If the result of one entry is lost, the whole batch fails, and the client can send it again.
func TestBatchWithLostEntry(t *testing.T) {
	f, l := newCurrentNode(t)
	const series = 3 * seriesPerDefinition
	fill := func(b *Batch) {
		for i := range series {
			b.Series(wideSeries(i))
			b.Add(storage.Sample{T: base, V: 1})
		}
	}
	b := f.NewBatch()
	fill(b)
	out, err := b.Commit(t.Context(), &lossyLog{raftLog: l, lose: 2})
	b.Release()
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.Equal(t, Outcome{}, out)
	out = commit(t, f, l, fill)
	require.Equal(t, series, out.Floats)
	require.Empty(t, out.Refused)
}

// lossyLog is a log that loses the response to one proposal.
type lossyLog struct {
	*raftLog
	lose int
}

func (l *lossyLog) ProposeWith(ctx context.Context, data []byte, mode entry.Mode) (Result, error) {
	r, err := l.raftLog.ProposeWith(ctx, data, mode)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lose--; l.lose == 0 {
		return Result{}, context.DeadlineExceeded
	}
	return r, err
}

func TestBatchRejectedExemplars(t *testing.T) {
	f, l := newSingleNode(t)
	behind := newFSM(t, "")
	l.catchUp(behind)
	at := func(ms int64, v float64) exemplar.Exemplar {
		return exemplar.Exemplar{Labels: labels.FromStrings("trace", "1"), Ts: base + ms, Value: v}
	}
	put(t, f, l, name("x"), base, 1)
	exemplarsOnly := func(es ...exemplar.Exemplar) func(*Batch) {
		return func(b *Batch) {
			b.Series(name("x"))
			for _, e := range es {
				b.Exemplar(e)
			}
		}
	}
	for _, node := range []*FSM{behind, f, behind} {
		// Later iterations are retries.
		out := commit(t, node, l, exemplarsOnly(at(1, 1), at(2, 2), at(2, 3), at(3, 1)))
		require.Equal(t, 4, out.Exemplars)
		require.Zero(t, out.RefusedExemplars)
	}
	out := commit(t, behind, l, func(b *Batch) {
		exemplarsOnly(at(2, 1), at(4, 0))(b)
		b.Series(name("unknown"))
		b.Exemplar(at(4, 1))
	})
	require.Equal(t, 1, out.Exemplars)
	require.Equal(t, 2, out.RefusedExemplars)
	ex := f.replicated.exemplars.Copy()
	require.Len(t, ex, 5)

	l.apply(t, entry.EncodeSettings(entry.Settings{MaxExemplars: 2}))
	require.Equal(t, 1, commit(t, f, l, exemplarsOnly(at(2, 2), at(3, 1))).Exemplars, "the first exemplar was evicted from the ring")
	require.Equal(t, 1, commit(t, newFSM(t, persist(t, f)), l, exemplarsOnly(at(2, 2), at(3, 1))).Exemplars)
}

// The outcome excludes samples that the client did not send, such as those that mark the start of a
// counter.
func TestBatchSyntheticSamples(t *testing.T) {
	f, l := newSingleNode(t)
	behind := newFSM(t, "")
	l.catchUp(behind)
	h := &histogram.Histogram{Count: 1, Sum: 1, ZeroCount: 1}
	fill := func(b *Batch) {
		b.Series(name("x"))
		b.Start(base, base+10, nil, nil)
		b.Add(storage.Sample{T: base + 10, V: 1})
		b.Start(base+10, base+20, nil, nil) // A sample already exists at the start time.
		b.Add(storage.Sample{T: base + 20, V: 2})
		b.Start(base+20, base+20, nil, nil) // The start time equals the sample's time.
		b.Series(name("h"))
		b.Start(base, base+10, h, nil)
		b.Add(storage.Sample{T: base + 10, H: h})
	}
	for range 2 {
		for _, node := range []*FSM{f, behind} {
			out := commit(t, node, l, fill)
			require.Equal(t, 2, out.Floats)
			require.Equal(t, 1, out.Histograms)
			require.Empty(t, out.Refused)
			require.Empty(t, out.RefusedSamples)
		}
	}
	require.Equal(t, "0=0 10=1 20=2", floatsOf(t, f, name("x")))
	put(t, f, l, name("x"), base+100, 1)
	out := commit(t, behind, l, func(b *Batch) {
		b.Series(name("info"))
		b.Extra(base+300, 1)
		b.Extra(base+300, 1)
		b.Series(name("x"))
		b.Extra(base+90, 1)
		b.Start(base+50, base+200, nil, nil) // Out of order, which only the leader can detect.
		b.Add(storage.Sample{T: base + 60, V: 1})
		b.Add(storage.Sample{T: base + 200, V: 1})
	})
	require.Equal(t, 1, out.Floats)
	require.Equal(t, map[Reason]int{OutOfOrder: 1}, out.Refused)
	require.Equal(t, "300=1", floatsOf(t, f, name("info")))
}

// A follower receives a write of a deleted sample while it is still applying the acknowledged
// delete. However the two interleave, the sample must be stored.
func TestRetryWhileADeleteIsApplied(t *testing.T) {
	leader, l := newSingleNode(t)
	follower := newFSM(t, "")
	for i := range 50 {
		x := name(fmt.Sprint("x", i))
		put(t, leader, l, x, base, 1)
		l.catchUp(follower)
		erased := follower.local.erasures.Load()
		l.apply(t, entry.EncodeDelete(entry.Delete{
			ID: x.String(), Selectors: selectMetric(x.Get(model.MetricNameLabel)),
			Mint: base, Maxt: base,
		}))
		setWindow(t, l, time.Hour)
		var wg sync.WaitGroup
		wg.Go(func() { l.catchUp(follower) })
		b := follower.NewBatch()
		for end := time.Now().Add(deadline); follower.local.erasures.Load() == erased && time.Now().Before(end); {
			runtime.Gosched() // Wait until the follower applies the delete.
		}
		b.Series(x)
		b.Add(storage.Sample{T: base, V: 1})
		wg.Wait()
		out, err := b.Commit(t.Context(), l)
		require.NoError(t, err)
		require.Equal(t, 1, out.Floats)
		require.Equal(t, "0=1", floatsOf(t, leader, x), "round %d: the acknowledged write must be stored", i)
		b.Release()
	}
}
