// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"math"
	"slices"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

var stale = math.Float64frombits(value.StaleNaN)

func owned(f *FSM, owner string) []string {
	out := []string{}
	for _, ls := range f.Owned(owner, math.MaxInt64) {
		out = append(out, ls.Get(model.MetricNameLabel))
	}
	slices.Sort(out)
	return out
}

// putWithOptions commits one sample with the write options c.
func putWithOptions(t *testing.T, f *FSM, l *raftLog, c entry.WriteOptions, ls labels.Labels, ts int64, v float64) Outcome {
	return commit(t, f, l, func(b *Batch) {
		b.SetWriteOptions(c)
		b.Series(ls)
		b.Add(storage.Sample{T: ts, V: v})
	})
}

// A series belongs to the writer of its newest sample, and other owners cannot mark it as stale.
func TestOwnerMarksOnlyItsOwnSeriesStale(t *testing.T) {
	f, l := newSingleNode(t)
	one, two := entry.WriteOptions{Owner: "one"}, entry.WriteOptions{Owner: "two"}
	putWithOptions(t, f, l, one, name("a"), base, 1)
	putWithOptions(t, f, l, one, name("b"), base, 1)
	putWithOptions(t, f, l, one, name("b"), base+1, 1)
	require.Equal(t, []string{"a", "b"}, owned(f, "one"))
	require.Equal(t, []labels.Labels{name("a")}, f.Owned("one", base+1))

	put(t, f, l, name("b"), base+2, 2) // A client without an owner name takes over the series.
	for _, c := range []entry.WriteOptions{one, two} {
		require.Equal(t, map[Reason]int{NotOwner: 1}, putWithOptions(t, f, l, c, name("b"), base+3, stale).Refused)
		require.Equal(t, map[Reason]int{NotOwner: 1}, putWithOptions(t, f, l, c, name("new"), base+3, stale).Refused)
	}
	require.Equal(t, "0=1 1=1 2=2", floatsOf(t, f, name("b")))
	require.Equal(t, []string{"a"}, owned(f, "one"))

	for range 2 { // The second iteration is a retry.
		require.Empty(t, putWithOptions(t, f, l, one, name("a"), base+2, stale).Refused)
	}
	require.Empty(t, owned(f, "one"))
	require.Empty(t, put(t, f, l, name("b"), base+4, stale).Refused, "a writer without an owner name may mark any series as stale")
}

// An entry from a deposed leader has no effect at all.
func TestBatchIsFencedByTerm(t *testing.T) {
	f, l := newSingleNode(t)
	b := f.NewBatch()
	defer b.Release()
	// The log is in term 1.
	b.SetWriteOptions(entry.WriteOptions{Term: 2, Owner: "one", Values: map[string][]byte{"k": {1}}})
	b.Series(name("a"))
	b.Add(storage.Sample{T: base, V: 1})
	_, err := b.Commit(t.Context(), l)
	require.ErrorIs(t, err, ErrTermOver)
	require.Empty(t, dump(t, f))
	require.Empty(t, f.Values(""))

	r, err := f.NewLogReader().Read(uint64(l.len()), l.entries[l.len()-1])
	require.NoError(t, err)
	require.Empty(t, r.Floats, "nothing must be sent to remote-write endpoints")
}

// The write options apply to all entries of a large batch, including those that are encoded again
// because a series ID was dropped.
func TestWriteOptionsApplyToWholeBatch(t *testing.T) {
	f, l := newCurrentNode(t)
	c := entry.WriteOptions{Term: 1, Owner: "one", Values: map[string][]byte{"k": {1}}}
	n := seriesPerDefinition + 1
	write := func(ts int64) func(*Batch) {
		return func(b *Batch) {
			b.SetWriteOptions(c)
			for i := range n {
				b.Series(wideSeries(i))
				b.Add(storage.Sample{T: ts, V: 1})
			}
		}
	}
	before := l.len()
	commit(t, f, l, write(base))
	es := decodeAppends(t, l, before)
	require.Len(t, es, 3)
	for _, e := range es {
		require.Equal(t, c.Term, e.Claim.Term)
	}
	require.Len(t, owned(f, "one"), n)
	require.Equal(t, []byte{1}, f.Value("k"))

	c.Values = map[string][]byte{"k": nil}
	commit(t, f, l, func(b *Batch) {
		write(base + 4*3_600_000)(b)
		put(t, f, l, name("later"), base+4*3_600_000, 1)
		l.apply(t, entry.EncodeForget(entry.Forget{Before: base + 1}))
		require.EqualValues(t, 1, f.SeriesCount(), "all series of the batch must be dropped")
	})
	require.Len(t, owned(f, "one"), n)
	require.Nil(t, f.Value("k"))
}

// A batch with only key-value changes produces an entry; one with only an owner does not.
func TestWriteOptionsWithoutSamples(t *testing.T) {
	f, l := newSingleNode(t)
	before := l.len()
	commit(t, f, l, func(b *Batch) { b.SetWriteOptions(entry.WriteOptions{Term: 1, Owner: "one"}) })
	require.Equal(t, before, l.len())
	commit(t, f, l, func(b *Batch) {
		b.SetWriteOptions(entry.WriteOptions{Term: 1, Values: map[string][]byte{"a/1": {}, "b/1": {2}}})
	})
	require.Equal(t, map[string][]byte{"a/1": {}}, f.Values("a/"))
}
