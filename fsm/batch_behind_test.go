// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"fmt"
	"math"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// A node that was paused knows little of what the log holds. What its writers are told is the same as on any other node,
// and they need not wait until it has caught up.
func TestBatchOfNodeBehind(t *testing.T) {
	f, l := alone(t)
	put(t, f, l, name("x"), base, 1)
	put(t, f, l, name("idle"), base, 1)
	behind := newFSM(t, "")
	l.catchUp(behind)
	put(t, f, l, name("x"), base+1000, 2)
	put(t, f, l, name("y"), base+1000, 2)
	fill := func(b *Batch) {
		b.Series(name("x"))
		b.Add(storage.Sample{T: base, V: 1})        // a retry that both know
		b.Add(storage.Sample{T: base, V: 3})        // another value, by what both know
		b.Add(storage.Sample{T: base + 500, V: 1})  // out of order
		b.Add(storage.Sample{T: base + 1000, V: 2}) // a retry
		b.Add(storage.Sample{T: base + 1000, V: 3}) // another value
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

// A larger window makes samples acceptable that this node still takes for too old.
func TestBatchOfNodeBehindSettings(t *testing.T) {
	f, l := alone(t)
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

// What a request holds twice is stored as often as its first sample is: once, or not at all.
func TestBatchRepeatsOfRefusedSamples(t *testing.T) {
	f, l := alone(t)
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

// A request of which one entry is not committed is no success, whatever became of the others, and can be sent again.
func TestBatchWithLostEntry(t *testing.T) {
	f, l := alone(t)
	fill := func(b *Batch) {
		for i := range 3 * entry.MaxSeries {
			b.Series(labels.FromStrings("__name__", "m", "i", string(rune('a'+i))))
			b.Add(storage.Sample{T: base, V: 1})
		}
	}
	b := f.NewBatch()
	fill(b)
	out, err := b.Commit(t.Context(), &losing{raftLog: l, lose: 2})
	b.Release()
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.Equal(t, Outcome{}, out)
	out = commit(t, f, l, fill)
	require.Equal(t, 3*entry.MaxSeries, out.Floats)
	require.Empty(t, out.Refused)
}

// losing is a log whose answer to one proposal is lost on its way.
type losing struct {
	*raftLog
	lose int
}

func (l *losing) Propose(ctx context.Context, entry []byte) (Result, error) {
	r, err := l.raftLog.Propose(ctx, entry)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lose--; l.lose == 0 {
		return Result{}, context.DeadlineExceeded
	}
	return r, err
}

func TestBatchExemplarsRefused(t *testing.T) {
	f, l := alone(t)
	behind := newFSM(t, "")
	l.catchUp(behind)
	at := func(ms int64, v float64) exemplar.Exemplar {
		return exemplar.Exemplar{Labels: labels.FromStrings("trace", "1"), Ts: base + ms, Value: v}
	}
	put(t, f, l, name("x"), base, 1)
	alone := func(es ...exemplar.Exemplar) func(*Batch) {
		return func(b *Batch) {
			b.Series(name("x"))
			for _, e := range es {
				b.Exemplar(e)
			}
		}
	}
	for _, node := range []*FSM{behind, f, behind} {
		out := commit(t, node, l, alone(at(1, 1), at(2, 2), at(2, 3), at(3, 1))) // the second time, a retry
		require.Equal(t, 4, out.Exemplars)
		require.Zero(t, out.RefusedExemplars)
	}
	out := commit(t, behind, l, func(b *Batch) {
		alone(at(2, 1), at(4, 0))(b)
		b.Series(name("unknown"))
		b.Exemplar(at(4, 1))
	})
	require.Equal(t, 1, out.Exemplars)
	require.Equal(t, 2, out.RefusedExemplars)
	ex := f.Ring.Copy()
	require.Len(t, ex, 5)

	l.apply(t, entry.EncodeSettings(entry.Settings{MaxExemplars: 2}))
	require.Equal(t, 1, commit(t, f, l, alone(at(2, 2), at(3, 1))).Exemplars, "the first is no longer there")
	require.Equal(t, 1, commit(t, newFSM(t, persist(t, f)), l, alone(at(2, 2), at(3, 1))).Exemplars)
}

// Nobody is told of samples that nobody has sent, such as those that say when a counter began.
func TestBatchExtras(t *testing.T) {
	f, l := alone(t)
	behind := newFSM(t, "")
	l.catchUp(behind)
	h := &histogram.Histogram{Count: 1, Sum: 1, ZeroCount: 1}
	fill := func(b *Batch) {
		b.Series(name("x"))
		b.Start(base, base+10, nil, nil)
		b.Add(storage.Sample{T: base + 10, V: 1})
		b.Start(base+10, base+20, nil, nil) // where a sample is
		b.Add(storage.Sample{T: base + 20, V: 2})
		b.Start(base+20, base+20, nil, nil) // began with the sample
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
		b.Start(base+50, base+200, nil, nil) // out of order, as the log knows
		b.Add(storage.Sample{T: base + 60, V: 1})
		b.Add(storage.Sample{T: base + 200, V: 1})
	})
	require.Equal(t, 1, out.Floats)
	require.Equal(t, map[Reason]int{OutOfOrder: 1}, out.Refused)
	require.Equal(t, "300=1", floatsOf(t, f, name("info")))
}

// A follower is applying a delete that others have acknowledged, and gets a
// write of the deleted sample: whatever moment of the delete the batch meets,
// the sample must be there in the end.
func TestRetryWhileADeleteIsApplied(t *testing.T) {
	leader, l := alone(t)
	follower := newFSM(t, "")
	for i := range 50 {
		x := name(fmt.Sprint("x", i))
		put(t, leader, l, x, base, 1)
		l.catchUp(follower)
		erased := follower.erasures.Load()
		l.apply(t, entry.EncodeDelete(entry.Delete{ID: x.String(), Selectors: [][]*labels.Matcher{equals(model.MetricNameLabel, x.Get(model.MetricNameLabel))}, Mint: base, Maxt: base}))
		setWindow(t, l, time.Hour)
		var wg sync.WaitGroup
		wg.Go(func() { l.catchUp(follower) })
		b := follower.NewBatch()
		for end := time.Now().Add(deadline); follower.erasures.Load() == erased && time.Now().Before(end); {
			runtime.Gosched() // until the applier is at the delete
		}
		b.Series(x)
		b.Add(storage.Sample{T: base, V: 1})
		wg.Wait()
		out, err := b.Commit(t.Context(), l)
		require.NoError(t, err)
		require.Equal(t, 1, out.Floats)
		require.Equal(t, "0=1", floatsOf(t, leader, x), "round %d: the write is acknowledged", i)
		b.Release()
	}
}

var stale = math.Float64frombits(value.StaleNaN)

func owned(f *FSM, owner string) []string {
	out := []string{}
	for _, ls := range f.Owned(owner, math.MaxInt64) {
		out = append(out, ls.Get(model.MetricNameLabel))
	}
	slices.Sort(out)
	return out
}

// claimed commits one sample with a claim.
func claimed(t *testing.T, f *FSM, l *raftLog, c entry.Claim, ls labels.Labels, ts int64, v float64) Outcome {
	return commit(t, f, l, func(b *Batch) {
		b.Claim(c)
		b.Series(ls)
		b.Add(storage.Sample{T: ts, V: v})
	})
}

// A series belongs to who wrote its newest sample, and nobody else's stale marker ends it.
func TestOwnerEndsItsOwnSeriesOnly(t *testing.T) {
	f, l := alone(t)
	one, two := entry.Claim{Owner: "one"}, entry.Claim{Owner: "two"}
	claimed(t, f, l, one, name("a"), base, 1)
	claimed(t, f, l, one, name("b"), base, 1)
	claimed(t, f, l, one, name("b"), base+1, 1)
	require.Equal(t, []string{"a", "b"}, owned(f, "one"))
	require.Equal(t, []labels.Labels{name("a")}, f.Owned("one", base+1))

	put(t, f, l, name("b"), base+2, 2) // a client
	for _, c := range []entry.Claim{one, two} {
		require.Equal(t, map[Reason]int{NotOwner: 1}, claimed(t, f, l, c, name("b"), base+3, stale).Refused)
		require.Equal(t, map[Reason]int{NotOwner: 1}, claimed(t, f, l, c, name("new"), base+3, stale).Refused)
	}
	require.Equal(t, "0=1 1=1 2=2", floatsOf(t, f, name("b")))
	require.Equal(t, []string{"a"}, owned(f, "one"))

	for range 2 { // also again
		require.Empty(t, claimed(t, f, l, one, name("a"), base+2, stale).Refused)
	}
	require.Empty(t, owned(f, "one"))
	require.Empty(t, put(t, f, l, name("b"), base+4, stale).Refused, "whoever claims nothing may end any")
}

// What a deposed leader still writes has no effect at all.
func TestClaimOfATermThatIsOver(t *testing.T) {
	f, l := alone(t)
	b := f.NewBatch()
	defer b.Release()
	b.Claim(entry.Claim{Term: 2, Owner: "one", Values: map[string][]byte{"k": {1}}}) // the log is in term 1
	b.Series(name("a"))
	b.Add(storage.Sample{T: base, V: 1})
	_, err := b.Commit(t.Context(), l)
	require.ErrorIs(t, err, ErrTermOver)
	require.Empty(t, dump(t, f))
	require.Empty(t, f.Values(""))

	r, err := f.NewLogReader().Read(uint64(l.len()), l.entries[l.len()-1])
	require.NoError(t, err)
	require.Empty(t, r.Floats, "nothing to send to remote stores")
}

// The claim holds for all entries of a large batch, and for those that are made anew because an id was dropped.
func TestClaimOfALargeBatch(t *testing.T) {
	f, l := alone(t)
	c := entry.Claim{Term: 1, Owner: "one", Values: map[string][]byte{"k": {1}}}
	n := entry.MaxSeries + 1
	write := func(ts int64) func(*Batch) {
		return func(b *Batch) {
			b.Claim(c)
			for i := range n {
				b.Series(labels.FromStrings("i", fmt.Sprint(i)))
				b.Add(storage.Sample{T: ts, V: 1})
			}
		}
	}
	before := l.len()
	commit(t, f, l, write(base))
	es := decoded(t, l, before)
	require.Len(t, es, 2)
	requireBounded(t, es)
	require.Len(t, owned(f, "one"), n)
	require.Equal(t, []byte{1}, f.Value("k"))

	c.Values = map[string][]byte{"k": nil}
	commit(t, f, l, func(b *Batch) {
		write(base + 4*3_600_000)(b)
		l.apply(t, entry.EncodeCutoff(base+3_600_000)) // nothing is dropped yet
		put(t, f, l, name("later"), base+4*3_600_000, 1)
		l.apply(t, entry.EncodeCutoff(base+1)) // now all are
	})
	require.Len(t, owned(f, "one"), n)
	require.Nil(t, f.Value("k"))
}

// Values alone are written, an owner alone is not.
func TestClaimWithoutSamples(t *testing.T) {
	f, l := alone(t)
	before := l.len()
	commit(t, f, l, func(b *Batch) { b.Claim(entry.Claim{Term: 1, Owner: "one"}) })
	require.Equal(t, before, l.len())
	commit(t, f, l, func(b *Batch) { b.Claim(entry.Claim{Term: 1, Values: map[string][]byte{"a/1": {}, "b/1": {2}}}) })
	require.Equal(t, map[string][]byte{"a/1": {}}, f.Values("a/"))
}
