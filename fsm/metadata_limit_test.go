// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"runtime"
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/isolate"
)

// emptyHeap is a heap with a limit and no untracked memory.
type emptyHeap int64

func (h emptyHeap) Limit() int64        { return int64(h) }
func (emptyHeap) Live() (int64, uint64) { return 0, 0 }
func (emptyHeap) Collect()              {}

// limitTables makes the metadata and exemplars of f subject to a memory limit.
func limitTables(f *FSM, limit int64) *memory.Policy {
	f.opts.Memory = memory.NewWithHeap(emptyHeap(limit))
	f.trackTables()
	return f.opts.Memory
}

func generated(prefix string, i int) entry.Metadata {
	return entry.Metadata{
		Family:   fmt.Sprintf("%s_orders_customer_%d_total", prefix, i),
		Metadata: metadata.Metadata{Type: model.MetricTypeCounter, Help: fmt.Sprintf("%0200d", i)},
	}
}

func TestMetadataFlood(t *testing.T) {
	const families = 10_000
	floods := map[string]func(*testing.T, *FSM, *raftLog){
		"without series": func(t *testing.T, f *FSM, l *raftLog) {
			commit(t, f, l, func(b *Batch) {
				for i := range families {
					b.Metadata(generated("statsd", i).Family, generated("statsd", i).Metadata)
				}
			})
			require.Positive(t, testutil.ToFloat64(f.metrics.metadataDropped.WithLabelValues(droppedNoSeries)))
			require.Less(t, f.Memory().Used(memory.Metadata), f.Memory().Allowance(memory.Metadata)/4)
		},
		"with series of one job": func(t *testing.T, f *FSM, l *raftLog) {
			out := commit(t, f, l, func(b *Batch) {
				for i := range families {
					m := generated(fmt.Sprint("app", i), i)
					b.Series(labels.FromStrings("__name__", m.Family, "job", "noisy"))
					b.Add(storage.Sample{T: base, V: 1})
					b.Metadata(m.Family, m.Metadata)
				}
			})
			require.Equal(t, families, out.Floats, "samples must not be rejected because of metadata")
			require.Positive(t, testutil.ToFloat64(f.metrics.metadataDropped.WithLabelValues(droppedMemory)))
			require.Less(t, f.Memory().Used(memory.Metadata), f.Memory().Allowance(memory.Metadata))
		},
		"already in the log": func(t *testing.T, f *FSM, l *raftLog) {
			var e entry.Append
			for i := range families {
				e.Metadata = append(e.Metadata, generated("statsd", i))
			}
			l.apply(t, e.Encode())
			require.Equal(t, families, f.MetadataCount(), "Apply must not depend on local memory")
		},
	}
	for title, flood := range floods {
		t.Run(title, func(t *testing.T) {
			f, l := newSingleNode(t)
			limitTables(f, 50<<20)
			flood(t, f, l)

			m := metadata.Metadata{Type: model.MetricTypeHistogram, Help: generated("", 0).Help + " and more"}
			commit(t, f, l, func(b *Batch) {
				for _, metric := range []string{"scraped_seconds_count", "sent_seconds_count"} {
					b.Series(labels.FromStrings("__name__", metric, "job", "api"))
					b.Add(storage.Sample{T: base, V: 1})
				}
				b.Metadata("scraped_seconds", m)
			})
			// Remote write 1.0 sends metadata in requests of its own.
			f.local.cardinality.Count(f.replicated.table.Load())
			commit(t, f, l, func(b *Batch) {
				b.Metadata("sent_seconds", m)
				b.Metadata("unused_seconds", m)
			})
			require.Equal(t, []metadata.Metadata{m}, f.FamilyMetadata("scraped_seconds"))
			require.Equal(t, []metadata.Metadata{m}, f.FamilyMetadata("sent_seconds"))
			require.Zero(t, f.local.metadataLimiter.pending.Load())
		})
	}
}

func TestMetadataFitsTheSmallestNode(t *testing.T) {
	f, l := newSingleNode(t)
	p := limitTables(f, 2<<30)
	f.LimitSeries(SeriesLimit{Bytes: 16 << 20, BytesNode: "small"})
	commit(t, f, l, func(b *Batch) {
		for i := range 10_000 {
			b.Metadata(generated("statsd", i).Family, generated("statsd", i).Metadata)
		}
	})
	require.Less(t, p.Used(memory.Metadata), int64(1<<20))
}

// A scrape passes the metadata with every sample.
func TestKnownMetadataDoesNotAllocate(t *testing.T) {
	f, l := newSingleNode(t)
	m := generated("known", 1)
	commit(t, f, l, func(b *Batch) { b.Metadata(m.Family, m.Metadata) })
	b := f.NewBatch()
	defer b.Release()
	require.Zero(t, testing.AllocsPerRun(100, func() {
		b.Metadata("", m.Metadata)
		b.Metadata(m.Family, m.Metadata)
	}))
}

// Streaming must not change the state file or the digest, because released versions use lists.
func TestStreamedTablesEqualLists(t *testing.T) {
	f, l := newSingleNode(t)
	for generation := range int64(2) {
		for i := range 40 {
			family := fmt.Sprintf("%0*d", 1+i%7*400, i%(9+int(generation)))
			writeMetadata(t, f, l, generation*61, family, fmt.Sprintf("%0*d", i%3*9000, (i+int(generation))%4))
			addExemplar(f, name(family), exemplarAt(base+generation*100+int64(i), i))
		}
		l.apply(t, entry.EncodeCutoff(base-1))
	}
	writeMetadata(t, f, l, 62, "0", "newest")
	lists, err := snapshot.ReadState(persist(t, f), func(snapshot.Series) {})
	require.NoError(t, err)
	require.NotEmpty(t, lists.Metadata.Old)
	require.EqualValues(t, lists.Metadata.All(), f.MetricMetadata())

	streamed := *lists
	streamed.ExemplarSource, streamed.MetadataSource = f.replicated.exemplars.View(), f.replicated.metadata.view()
	want, err := digestState(t.Context(), lists, slices.Values(lists.Series), NewPacer(true))
	require.NoError(t, err)
	got, err := digestState(t.Context(), &streamed, slices.Values(streamed.Series), NewPacer(true))
	require.NoError(t, err)
	require.Equal(t, want, got)
}

func heapGrowth(fill func()) int64 {
	live := func() int64 {
		var s runtime.MemStats
		runtime.GC()
		runtime.GC() // Empties the pools.
		runtime.ReadMemStats(&s)
		return int64(s.HeapAlloc)
	}
	before := live()
	fill()
	return live() - before
}

func TestMetadataBytesAreMeasured(t *testing.T) {
	isolate.Run(t, "alone", func(t *testing.T) {
		f, _ := newSingleNode(t)
		p := limitTables(f, 200<<20)
		growth := heapGrowth(func() {
			for i := range 50_000 {
				m := generated("statsd", i)
				m.Help = generated("", i/10).Help
				f.replicated.metadata.merge([]entry.Metadata{m})
			}
		})
		require.InEpsilon(t, growth, p.Used(memory.Metadata), 0.25)
	})
}

func addTraces(f *FSM, series, n int) {
	for i := range n {
		addExemplar(f, labels.FromStrings("__name__", "http_request_duration_seconds_bucket", "pod", fmt.Sprintf("%0100d", i%series)),
			exemplar.Exemplar{Labels: labels.FromStrings("trace_id", fmt.Sprintf("%032x", i)), Ts: int64(i), HasTs: true})
	}
	f.recountExemplarLabels()
}

func TestExemplarBytesAreMeasured(t *testing.T) {
	isolate.Run(t, "alone", func(t *testing.T) {
		for _, series := range []int{100, 20_000} {
			f, _ := newSingleNode(t)
			p := limitTables(f, 200<<20)
			growth := heapGrowth(func() {
				f.replicated.exemplars.Resize(20_000)
				addTraces(f, series, 40_000)
			})
			require.InEpsilon(t, growth, p.Used(memory.Exemplars), 0.25, "%d series", series)
			f.replicated.exemplars.Resize(0)
			require.Less(t, p.Used(memory.Exemplars), int64(32<<10))
		}
	})
}

func TestExemplarCapacity(t *testing.T) {
	f, l := newSingleNode(t)
	p := limitTables(f, 180<<20)
	l.apply(t, entry.EncodeSettings(entry.Settings{MaxExemplars: 5_000_000}))
	require.Zero(t, p.Used(memory.Exemplars), "an empty ring must need no memory")
	addTraces(f, 10, 5000)
	require.Greater(t, f.ExemplarCapacity(), int64(2*DefaultMaxExemplars))
	require.Less(t, f.ExemplarCapacity()*f.replicated.exemplars.BytesPerExemplar(), p.Allowance(memory.Series)/2)

	all := p.Allowance(memory.Series)
	p.Track(memory.Series, func() int64 { return all })
	require.EqualValues(t, DefaultMaxExemplars, f.ExemplarCapacity(), "the ring must yield to series, down to the default")
}
