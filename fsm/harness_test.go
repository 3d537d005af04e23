// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// deadline limits every wait in a test. It is far longer than any wait should take.
const deadline = 30 * time.Second

// base is the timestamp of the first sample in most tests. It is the start of a two-hour partition.
const base = int64(230_000) * 7_200_000

// newFSM opens a state machine whose storage does no background work.
func newFSM(t testing.TB, from string) *FSM {
	return openFSM(t, Options{Dir: t.TempDir(), Storage: storage.Options{Manual: true}}, from)
}

func openFSM(t testing.TB, o Options, from string) *FSM {
	t.Helper()
	f, err := Open(o, from)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.Close()) })
	return f
}

// raftLog is a Proposer without Raft. The leader applies each entry immediately, and followers
// apply entries when the test calls catchUp.
type raftLog struct {
	leader *FSM

	// mu protects the fields below.
	mu          sync.Mutex
	entries     [][]byte
	reads       int
	onRead      func()                   // Called by ReadIndex before it returns.
	proposeErr  error                    // If set, Propose fails with this error.
	beforeApply func(n int, e []byte)    // Called with mu held before entry n is applied.
	afterApply  func(e []byte, r Result) // Called with mu held after an entry is applied.
}

func newLog(leader *FSM) *raftLog { return &raftLog{leader: leader} }

func (l *raftLog) Propose(_ context.Context, entry []byte) (Result, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.proposeErr != nil {
		return Result{}, l.proposeErr
	}
	if l.beforeApply != nil {
		l.beforeApply(len(l.entries), entry)
	}
	return l.applyLocked(entry), nil
}

func (l *raftLog) ProposeWith(ctx context.Context, data []byte, _ entry.Mode) (Result, error) {
	return l.Propose(ctx, data)
}

func (l *raftLog) applyLocked(entry []byte) Result {
	l.entries = append(l.entries, entry)
	i := uint64(len(l.entries))
	r := l.leader.Apply(i, 1, entry)
	l.leader.Publish(i, 1)
	if l.afterApply != nil {
		l.afterApply(entry, r)
	}
	return r
}

func (l *raftLog) ReadIndex(context.Context) (uint64, error) {
	l.mu.Lock()
	l.reads++
	n, f := uint64(len(l.entries)), l.onRead
	l.mu.Unlock()
	if f != nil {
		f()
	}
	return n, nil
}

func (l *raftLog) propose(t testing.TB, entry []byte) Result {
	t.Helper()
	r, err := l.Propose(t.Context(), entry)
	require.NoError(t, err)
	return r
}

// apply appends an entry that must be accepted.
func (l *raftLog) apply(t testing.TB, entry []byte) Result {
	t.Helper()
	r := l.propose(t, entry)
	require.Empty(t, r.Err)
	return r
}

func (l *raftLog) len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.entries)
}

// catchUp applies the entries that the follower f has not applied yet.
func (l *raftLog) catchUp(f *FSM) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, _ := f.Applied(); i < uint64(len(l.entries)); i++ {
		f.Apply(i+1, 1, l.entries[i])
		f.Publish(i+1, 1)
	}
}

// commit fills a batch of f and commits it to l.
func commit(t testing.TB, f *FSM, l *raftLog, fill func(*Batch)) Outcome {
	t.Helper()
	b := f.NewBatch()
	defer b.Release()
	fill(b)
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	out, err := b.Commit(ctx, l)
	require.NoError(t, err)
	return out
}

// put commits one float sample.
func put(t testing.TB, f *FSM, l *raftLog, ls labels.Labels, ts int64, v float64) Outcome {
	t.Helper()
	return commit(t, f, l, func(b *Batch) {
		b.Series(ls)
		b.Add(storage.Sample{T: ts, V: v})
	})
}

func name(s string) labels.Labels { return labels.FromStrings(model.MetricNameLabel, s) }

func equals(name, value string) []*labels.Matcher {
	return []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, name, value)}
}

// selectMetric returns the selectors of a delete that matches one metric name.
func selectMetric(metric string) [][]*labels.Matcher {
	return [][]*labels.Matcher{equals(model.MetricNameLabel, metric)}
}

// dump formats all samples in q.
func dump(t testing.TB, q promstorage.Queryable) string {
	t.Helper()
	qr, err := q.Querier(-1<<50, 1<<50)
	require.NoError(t, err)
	defer qr.Close()
	ss := qr.Select(t.Context(), true, nil, everything)
	var sb strings.Builder
	for ss.Next() {
		it, line := ss.At().Iterator(nil), ""
		for vt := it.Next(); vt != chunkenc.ValNone; vt = it.Next() {
			line += sampleText(it, vt)
		}
		require.NoError(t, it.Err())
		if line != "" {
			fmt.Fprintf(&sb, "%s:%s\n", ss.At().Labels(), line)
		}
	}
	require.NoError(t, ss.Err())
	return sb.String()
}

// floatsOf formats the float samples of a series as time=value, with times relative to base.
func floatsOf(t testing.TB, f *FSM, ls labels.Labels) string {
	t.Helper()
	qr, err := f.Querier(math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	defer qr.Close()
	ss := qr.Select(t.Context(), true, nil, equals(model.MetricNameLabel, ls.Get(model.MetricNameLabel))...)
	var out []string
	for ss.Next() {
		if !labels.Equal(ss.At().Labels(), ls) {
			continue
		}
		for it := ss.At().Iterator(nil); it.Next() == chunkenc.ValFloat; {
			ts, v := it.At()
			out = append(out, fmt.Sprintf("%d=%v", ts-base, v))
		}
	}
	require.NoError(t, ss.Err())
	return strings.Join(out, " ")
}

// seriesKey returns the key of ls for Batch.SeriesByKey.
func seriesKey(ls labels.Labels) []byte {
	var key []byte
	ls.Range(func(l labels.Label) {
		p := entry.AppendString([]byte{0x0a}, l.Name)
		p = entry.AppendString(append(p, 0x12), l.Value)
		key = entry.AppendString(append(key, 0x0a), string(p))
	})
	return key
}

// The framing of an entry, for tests that build valid and invalid entries by hand.
const (
	entryVersion = 2
	entryHead    = 2
	entryTail    = 4
)

func newEntry(k entry.Kind) []byte { return []byte{entryVersion, byte(k)} }

func seal(b []byte) []byte {
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
}

func payloadOf(b []byte) []byte { return b[entryHead : len(b)-entryTail] }

func decode[T any](k entry.Kind, p []byte) (x T, err error) {
	v, err := entry.Decode(k, p, nil)
	if err == nil {
		x = v.(T)
	}
	return x, err
}

// newSingleNode returns a state machine and a log for which it is the leader.
func newSingleNode(t testing.TB) (*FSM, *raftLog) {
	f := newFSM(t, "")
	l := newLog(f)
	l.apply(t, entry.EncodeSettings(entry.Settings{MaxExemplars: 100}))
	return f, l
}

// newCurrentNode is newSingleNode at the newest log format level.
func newCurrentNode(t testing.TB) (*FSM, *raftLog) {
	f, l := newSingleNode(t)
	l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: entry.Level, MaxExemplars: 100}))
	return f, l
}

func setWindow(t testing.TB, l *raftLog, d time.Duration) {
	l.apply(t, entry.EncodeSettings(entry.Settings{MaxExemplars: 100, OutOfOrderWindow: d}))
}
