// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	benchTargets    = 250
	seriesPerTarget = 2000
)

// scrapeTargets appends one sample to each series of the targets in [from, to).
func scrapeTargets(t testing.TB, f *FSM, l *raftLog, from, to int, at int64) {
	for target := from; target < to; target++ {
		builder := labels.NewBuilder(labels.FromStrings(
			"job", "app", "container", "main",
			"instance", fmt.Sprintf("10.1.%d.%d:8080", target/250, target%250),
			"namespace", fmt.Sprint("team-", target%40),
			"node", fmt.Sprintf("ip-10-0-%d.compute.internal", target%200),
			"pod", fmt.Sprintf("service-%d-7d9f8b6c5-%05x", target/8, target),
		))
		commit(t, f, l, func(b *Batch) {
			for i := range seriesPerTarget {
				builder.Set("__name__", fmt.Sprintf("app_m%d_total", i/20))
				builder.Set("code", fmt.Sprint(200+i%4))
				builder.Set("handler", fmt.Sprint("/api/v1/resource", i%20/4))
				b.Series(builder.Labels())
				b.Add(storage.Sample{T: at + int64(target), V: float64(at % 1000 * int64(i))})
			}
		})
	}
}

// unlinkedBytes returns the size of the files under dir that no other directory shares.
func unlinkedBytes(t testing.TB, dir string) (n int64) {
	require.NoError(t, filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() && info.Sys().(*syscall.Stat_t).Nlink == 1 {
			n += info.Size()
		}
		return err
	}))
	return n
}

// persistAfter is like persist, but reuses the label segments of the snapshot in previous.
func persistAfter(t testing.TB, f *FSM, previous string) string {
	t.Helper()
	s, err := f.Snapshot()
	require.NoError(t, err)
	defer s.Release()
	dir := t.TempDir()
	require.NoError(t, s.PersistAfter(t.Context(), dir, previous))
	return dir
}

// BenchmarkManySeries measures snapshots and starts with half a million series of nine labels, with
// and without label segments.
func BenchmarkManySeries(b *testing.B) {
	const series = benchTargets * seriesPerTarget
	for _, level := range []uint32{levelLabelSegments - 1, levelLabelSegments} {
		b.Run(fmt.Sprint("level=", level), func(b *testing.B) {
			f := newFSM(b, "")
			l := newLog(f)
			l.apply(b, entry.EncodeSettings(entry.Settings{MinVersion: level}))
			scrapeTargets(b, f, l, 0, benchTargets, base)
			creation := l.entries
			scrapeTargets(b, f, l, 0, benchTargets, base+30_000)
			first := persist(b, f)
			run := func(name string, step func(b *testing.B)) {
				b.Run(name, func(b *testing.B) {
					b.ReportAllocs()
					for b.Loop() {
						step(b)
					}
					b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/series, "ns/series")
				})
			}
			for name, previous := range map[string]string{"first snapshot": "", "next snapshot": first} {
				run(name, func(b *testing.B) {
					dir := persistAfter(b, f, previous)
					b.ReportMetric(float64(unlinkedBytes(b, dir))/series, "written-B/series")
					require.NoError(b, os.RemoveAll(dir))
				})
			}
			options := Options{Dir: b.TempDir(), Storage: storage.Options{Manual: true}}
			run("start", func(b *testing.B) {
				require.NoError(b, snapshot.Verifier(false)(first))
				g, err := Open(options, first)
				require.NoError(b, err)
				require.Empty(b, floatsOf(b, g, name("absent")), "the first query builds the postings")
				require.NoError(b, g.Close())
			})
			run("replay of new series", func(b *testing.B) {
				g, err := Open(options, "")
				require.NoError(b, err)
				(&raftLog{entries: creation}).catchUp(g)
				require.NoError(b, g.Close())
			})
		})
	}
}
