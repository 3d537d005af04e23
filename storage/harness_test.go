// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"bytes"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/blocks"
)

// deadline is the timeout for every wait in a test. It is far longer than any wait should take.
const deadline = 30 * time.Second

// base is the start of a partition.
const base = int64(230_000) * partition

// tester wraps a Store and plays the role of the apply goroutine.
type tester struct {
	*Store
	t    testing.TB
	refs map[string]*Ref
	maxT int64
}

func openStore(t testing.TB, o Options) *tester {
	t.Helper()
	if o.Dir == "" {
		o.Dir = filepath.Join(t.TempDir(), "live")
	}
	s, err := Open(o)
	require.NoError(t, err)
	x := &tester{Store: s, t: t, refs: map[string]*Ref{}, maxT: NoTime}
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return x
}

// openManual opens a store without background goroutines, so the test decides when to flush and
// compact.
func openManual(t testing.TB) *tester {
	return openStore(t, Options{Manual: true})
}

func series(name string) labels.Labels {
	return labels.FromStrings(model.MetricNameLabel, name, "job", "test")
}

// add appends one float sample and calls MaybeFreeze, as the state machine does.
func (x *tester) add(name string, ts int64, v float64) {
	x.t.Helper()
	require.NoError(x.t, x.tryAdd(name, ts, v))
}

func (x *tester) tryAdd(name string, ts int64, v float64) error {
	if x.refs[name] == nil {
		x.refs[name] = &Ref{}
	}
	a := x.Appender()
	a.Append(x.refs[name], series(name), Sample{T: ts, V: v})
	if err := a.Commit(); err != nil {
		return err
	}
	x.maxT = max(x.maxT, ts)
	return x.MaybeFreeze()
}

// fill adds n samples, one minute apart, with the values 0 to n-1.
func (x *tester) fill(name string, from int64, n int) {
	x.t.Helper()
	for i := range n {
		x.add(name, from+int64(i)*60_000, float64(i))
	}
}

func (x *tester) freeze() { x.Freeze() }

func (x *tester) flush() {
	x.t.Helper()
	for {
		worked, err := x.FlushOne()
		require.NoError(x.t, err)
		if !worked {
			return
		}
	}
}

func (x *tester) freezeFlush() { x.freeze(); x.flush() }

func (x *tester) compactAll() (n int) {
	x.t.Helper()
	for ; ; n++ {
		worked, err := x.CompactOne()
		require.NoError(x.t, err)
		if !worked {
			return n
		}
	}
}

func named(pattern string) []*labels.Matcher {
	return []*labels.Matcher{labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, pattern)}
}

func (x *tester) delete(pattern string, mint, maxt int64) {
	x.t.Helper()
	require.NoError(x.t, x.Delete(mint, maxt, named(pattern)))
}

// dump formats all float samples of q, one line per series. Timestamps are in minutes since base.
func dump(t testing.TB, q promstorage.Querier) string {
	t.Helper()
	ss := q.Select(t.Context(), true, nil, named(".+")...)
	var sb strings.Builder
	for ss.Next() {
		line := ""
		it := ss.At().Iterator(nil)
		for it.Next() == chunkenc.ValFloat {
			ts, v := it.At()
			line += fmt.Sprintf(" %d=%v", (ts-base)/60_000, v)
		}
		require.NoError(t, it.Err())
		if line != "" {
			sb.WriteString(ss.At().Labels().Get(model.MetricNameLabel) + ":" + line + "\n")
		}
	}
	require.NoError(t, ss.Err())
	return sb.String()
}

func (x *tester) all() string { return x.between(math.MinInt64, math.MaxInt64) }

func (x *tester) between(mint, maxt int64) string {
	x.t.Helper()
	q, err := x.Querier(mint, maxt)
	require.NoError(x.t, err)
	defer q.Close()
	return dump(x.t, q)
}

// eventually waits until ok returns true.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	require.Eventually(t, ok, deadline, 2*time.Millisecond, what)
}

// live returns the names of the block directories in the store's directory.
func (x *tester) live() []string {
	es, err := os.ReadDir(x.opts.Dir)
	require.NoError(x.t, err)
	var out []string
	for _, e := range es {
		out = append(out, e.Name())
	}
	return out
}

// noLeftovers waits until the store's directory contains only the installed blocks.
func (x *tester) noLeftovers() {
	x.t.Helper()
	eventually(x.t, "obsolete blocks were not removed from the store's directory", func() bool { return len(x.live()) == len(x.BlockMetas()) })
}

// fileWith returns the name of a file under dir that contains text, or "" if there is none.
func fileWith(t testing.TB, dir, text string) (found string) {
	t.Helper()
	require.NoError(t, filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			var b []byte
			if b, err = os.ReadFile(name); bytes.Contains(b, []byte(text)) {
				found = name
			}
		}
		if os.IsNotExist(err) {
			return nil // The block is being removed.
		}
		return err
	}))
	return found
}

func (x *tester) tombstones() (n uint64) {
	for _, m := range x.BlockMetas() {
		n += m.Stats.NumTombstones
	}
	return n
}

func (x *tester) reset(dir string, from []blocks.Files, cutoff int64) error {
	c, err := x.Load(dir, from)
	if err == nil {
		x.ResetAt(0, c, cutoff, nil)
	}
	return err
}
