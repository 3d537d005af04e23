// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/store"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

const (
	minute = int64(60_000)
	hour   = 60 * minute
)

var window = bucket.Range{To: compactionWindow}

// samples holds values by metric name and timestamp.
type samples map[string]map[int64]float64

// generate returns n series whose values do not compress, and differ for each salt.
func generate(prefix string, n int, r bucket.Range, step int64, salt int) samples {
	s := samples{}
	for i := range n {
		values := map[int64]float64{}
		for t := r.From; t < r.To; t += step {
			values[t] = float64(salt) + math.Sin(float64(t)+float64(i))/4
		}
		s[fmt.Sprint(prefix, i)] = values
	}
	return s
}

// fill adds the samples of more at the timestamps where s has none.
func (s samples) fill(more samples) samples {
	for name, values := range more {
		merged := maps.Clone(values)
		maps.Copy(merged, s[name])
		s[name] = merged
	}
	return s
}

type sampleSet struct {
	promstorage.SeriesSet
	samples samples
	names   []string // The current series and those after it.
}

func (s *sampleSet) Next() bool { s.names = s.names[1:]; return len(s.names) > 0 }

func (s *sampleSet) At() promstorage.Series {
	chunk, values := chunkenc.NewXORChunk(), s.samples[s.names[0]]
	to, _ := chunk.Appender() // An empty chunk has no errors.
	for _, t := range slices.Sorted(maps.Keys(values)) {
		to.Append(0, t, values[t])
	}
	return &promstorage.SeriesEntry{Lset: labels.FromStrings("__name__", s.names[0]), SampleIteratorFn: chunk.Iterator}
}

// harness runs the steps of a leader on a state machine without Raft.
type harness struct {
	testing.TB
	*leader
	fsm     *fsm.FSM
	objects *objstore.InMemBucket
	// peakScratch is the most scratch space that was in use at a commit, such as an upload's intent.
	peakScratch int64
}

func newHarness(t testing.TB) *harness {
	f, err := fsm.Open(fsm.Options{Dir: t.TempDir(), Storage: storage.Options{Manual: true}}, "")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.Close()) })
	h := &harness{TB: t, fsm: f, objects: objstore.NewInMemBucket()}
	logger, registry := slog.New(slog.DiscardHandler), prometheus.NewRegistry()
	st, err := store.Open(store.Options{Bucket: h.objects, Dir: t.TempDir(), Bytes: 64 << 20, Logger: logger, Registerer: registry})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, st.Close()) })
	external := func() labels.Labels { return labels.FromStrings("cluster", "eu") }
	s := &shipper{writer: h, catalog: bucket.NewCatalogReader(f), errs: map[string]error{}, opts: Options{
		FSM: f, Labels: external, FileLabels: external, Samples: &store.Samples{Store: st}, Logger: logger, Registerer: registry,
	}}
	s.metrics = newMetrics(s)
	h.elect(s)
	h.setDisk(1<<40, 1<<40)
	h.apply(entry.EncodeSettings(entry.Settings{ClusterID: "a", MinVersion: entry.Level, OutOfOrderWindow: 1 << 60, Bucket: true}))
	require.NoError(t, h.initialize(t.Context()))
	h.edit(func(e *edit) { e.state.Listed, e.until = true, 1000*compactionWindow })
	return h
}

// elect starts a new leadership term.
func (h *harness) elect(s *shipper) {
	h.leader = newLeader(s, kv.Unfenced)
	h.store, h.labels, h.scope = h.objects, s.opts.Labels(), bucket.ScopeOf(s.opts.Labels())
	h.listing.seen = map[ulid.ULID]*observation{}
}

func (h *harness) Propose(_ context.Context, e []byte) (fsm.Result, error) {
	index, _ := h.fsm.Applied()
	defer h.fsm.Publish(index+1, 1)
	return h.fsm.Apply(index+1, 1, e), h.fsm.Err()
}

func (h *harness) ProposeWith(ctx context.Context, data []byte, _ entry.Mode) (fsm.Result, error) {
	return h.Propose(ctx, data)
}

func (h *harness) ReadIndex(context.Context) (uint64, error) {
	index, _ := h.fsm.Applied()
	return index, nil
}

func (h *harness) apply(e []byte) {
	_, err := h.Propose(h.Context(), e)
	require.NoError(h, err)
}

func (h *harness) Put(_ context.Context, _ uint64, changes kv.Changes) error {
	h.peakScratch = max(h.peakScratch, h.scratch())
	e, err := fsm.EncodePut(kv.Unfenced, changes)
	if err == nil {
		h.apply(e)
	}
	return err
}

func (h *harness) scratch() (bytes int64) {
	dirs, _ := filepath.Glob(filepath.Join(h.opts.Samples.Store.Dir, "block-*"))
	for _, dir := range dirs {
		bytes += durable.Size(dir)
	}
	return bytes
}

// setDisk sizes the disk so that the given number of bytes can be reserved.
func (h *harness) setDisk(available, total int64) {
	configure := func(free int64) {
		h.disk().Configure(diskbudget.Config{DiskSpace: func(string) (int64, int64, error) { return free - h.scratch(), total, nil }})
	}
	const plenty = 1 << 40
	configure(plenty)
	configure(plenty - h.disk().Available() + available)
	h.peakScratch = 0
	clear(h.notBefore)
}

func (h *harness) edit(change func(*edit)) {
	require.NoError(h, h.update(h.Context(), func(e *edit) error { change(e); return nil }))
}

func (h *harness) get() bucket.Catalog {
	c, err := h.catalog.Get()
	require.NoError(h, err)
	return c
}

// list updates the catalog from the bucket.
func (h *harness) list() {
	clear(h.listing.seen)
	id := identityOf(h.opts, h.get(), h.labels)
	require.NoError(h, h.observe(h.Context(), h.get(), id))
	h.edit(func(e *edit) {
		(&review{edit: e, identity: id, seen: h.listing.seen, horizon: math.MinInt64, logger: h.opts.Logger}).run()
	})
}

func (h *harness) block(s samples, r bucket.Range) (string, tsdb.BlockMeta) {
	dir := filepath.Join(h.TempDir(), "block")
	m, err := blocks.Write(h.Context(), dir, tsdb.BlockMeta{MinTime: r.From, MaxTime: r.To}, func() promstorage.SeriesSet {
		return &sampleSet{promstorage.EmptySeriesSet(), s, append([]string{""}, slices.Sorted(maps.Keys(s))...)}
	})
	require.NoError(h, err)
	return dir, m
}

// uploadOld imports samples that are older than the local retention, and returns their size.
func (h *harness) uploadOld(s samples, r bucket.Range) int64 {
	dir, _ := h.block(s, r)
	open := func() (objstore.Bucket, error) { return h.objects, nil }
	bf := &Backfiller{Open: open, FSM: h.fsm, Appendable: h, Labels: h.opts.Labels, Dir: h.opts.Samples.Store.Dir, Store: h.opts.Samples.Store}
	require.NoError(h, bf.Put(h.Context(), imports.Upload{Dir: dir, Before: r.To, CheckDeletes: func() error { return nil }}))
	return durable.Size(dir)
}

// write adds samples to local storage.
func (h *harness) write(s samples) {
	for name, values := range s {
		b := h.fsm.NewBatch()
		b.Series(labels.FromStrings("__name__", name))
		for _, t := range slices.Sorted(maps.Keys(values)) {
			b.Add(storage.Sample{T: t, V: values[t]})
		}
		_, err := b.Commit(h.Context(), h)
		require.NoError(h, err)
		b.Release()
	}
}

// upload uploads the local samples of r, and returns the number of steps.
func (h *harness) upload(r bucket.Range) (steps int) {
	for ; r.From < r.To; steps++ {
		next := bucket.Range{From: r.From, To: h.stepEnd(r, compactionWindow)}
		_, err := h.uploadLocal(h.Context(), next, func(e *edit, end int64) {
			r.From, e.state.Dirty = end, e.state.Dirty.Remove(bucket.Range{From: next.From, To: end})
		})
		require.NoError(h, err)
	}
	return steps
}

func (h *harness) delete(name string) {
	selector := []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "__name__", name)}
	h.apply(entry.EncodeDelete(entry.Delete{Maxt: math.MaxInt64, Selectors: [][]*labels.Matcher{selector}}))
	_, err := h.foldChanges(h.Context(), h.get())
	require.NoError(h, err)
}

// step runs one step of compaction, and reports whether there was any.
func (h *harness) step() bool {
	matching, err := h.matchDeletes(h.Context(), h.get())
	require.NoError(h, err)
	more, err := h.rewriteNext(h.Context(), h.get())
	if err != nil {
		require.ErrorIs(h, err, durable.ErrDiskFull, "only a postponement is expected")
	}
	require.Zero(h, h.scratch())
	return matching || more
}

func (h *harness) settle() {
	for steps := 0; h.step(); steps++ {
		require.Less(h, steps, 1000, "compaction does not converge")
	}
}

// written returns the bytes written to the bucket, from which the harness deletes nothing.
func (h *harness) written() (bytes int64) {
	for _, object := range h.objects.Objects() {
		bytes += int64(len(object))
	}
	return bytes
}

// requireSamples compares the samples in the blocks of c from the given time on.
func (h *harness) requireSamples(want samples, c bucket.Catalog, from int64) {
	h.Helper()
	q := h.opts.Samples.Store.Querier(c, from, math.MaxInt64, true)
	defer q.Close()
	missing := 0
	for _, values := range want {
		for t := range values {
			if t >= from {
				missing++
			}
		}
	}
	set := q.Select(h.Context(), true, nil, everySeries)
	for set.Next() {
		name, it := set.At().Labels().Get("__name__"), set.At().Iterator(nil)
		for vt := it.Seek(from); vt != chunkenc.ValNone; vt = it.Next() {
			if t, v := it.At(); want[name][t] != v {
				h.Fatalf("%s at %d is %v, want %v", name, t, v, want[name][t])
			}
			missing--
		}
		require.NoError(h, it.Err())
	}
	require.NoError(h, set.Err())
	require.Zero(h, missing, "missing samples")
}
