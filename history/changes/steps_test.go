// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package changes

import (
	"context"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// This file has the changes of a cacheModel.

func now() int64 { return time.Now().UnixMilli() }

func seriesLabels(i int) labels.Labels {
	return labels.FromStrings("__name__", "m", "g", fmt.Sprint(i%2), "i", fmt.Sprint(i))
}

// past returns a time within the panels.
func (m *cacheModel) past() int64 { return now() - m.rng.Int64N(3*hour) }

func (m *cacheModel) Propose(_ context.Context, e []byte) (fsm.Result, error) {
	m.index++
	defer m.f.Publish(m.index, 1)
	return m.f.Apply(m.index, 1, e), m.f.Err()
}

func (m *cacheModel) ProposeWith(ctx context.Context, data []byte, _ entry.Mode) (fsm.Result, error) {
	return m.Propose(ctx, data)
}

func (m *cacheModel) ReadIndex(context.Context) (uint64, error) { return m.index, nil }

func (m *cacheModel) Ensure(context.Context, uint64, entry.Import) (string, error) {
	return m.imports, nil
}

func (m *cacheModel) apply(e []byte) {
	_, err := m.Propose(m.Context(), e)
	require.NoError(m, err)
}

func (m *cacheModel) write(replica string, ls labels.Labels, times ...int64) {
	b := m.f.NewBatch()
	defer b.Release()
	if replica != "" {
		b.SetReplica(replica)
	}
	b.Series(ls)
	for _, t := range times {
		b.Add(storage.Sample{T: t, V: float64(m.rng.IntN(4))})
	}
	_, err := b.Commit(m.Context(), m)
	assert.NoError(m, err)
}

func (m *cacheModel) scrape() {
	time.Sleep(time.Minute)
	for i := range 4 {
		m.write("", seriesLabels(i), now()-1000)
	}
	for i, replica := range []string{"a", "b"} {
		if replica != m.silent {
			m.write(replica, labels.FromStrings("__name__", "paired"), now()-40_000+int64(i)*5000)
		}
	}
}

func (m *cacheModel) failOver() {
	for _, m.silent = range []string{"a", "a", "a", "a", "a", "", "b", "b", "b", "b", ""} {
		m.scrape()
		m.refresh()
	}
}

func (m *cacheModel) writeLate() { m.write("", seriesLabels(m.rng.IntN(6)), m.past()) }

func (m *cacheModel) delete() {
	from, series := m.past(), labels.MustNewMatcher(labels.MatchEqual, "i", fmt.Sprint(m.rng.IntN(4)))
	m.apply(entry.EncodeDelete(entry.Delete{Mint: from, Maxt: from + 10*minute, Selectors: [][]*labels.Matcher{{series}}}))
}

func (m *cacheModel) block(from, span int64) (string, tsdb.BlockMeta) {
	var samples []chunks.Sample
	for t := from; t < from+span; t += minute {
		samples = append(samples, chunks.GenerateSamples(int(t), 1)...)
	}
	dir, series := filepath.Join(m.TempDir(), "block"), promstorage.NewListSeries(seriesLabels(m.rng.IntN(6)), samples)
	meta, err := blocks.Write(m.Context(), dir, tsdb.BlockMeta{MinTime: from, MaxTime: from + span}, func() promstorage.SeriesSet {
		return &oneSeries{SeriesSet: promstorage.EmptySeriesSet(), series: series}
	})
	require.NoError(m, err)
	return dir, meta
}

// importBlock also stands for restores and island merges, which are imports.
func (m *cacheModel) importBlock() {
	dir, _ := m.block(m.past()-10*minute, 10*minute)
	p, err := m.f.Storage().PrepareImport(m.Context(), dir, m.imports, math.MaxInt64, true)
	require.NoError(m, err)
	m.apply(entry.EncodeImport(entry.Import{ID: fmt.Sprintf("%016x", m.rng.Uint64()), Blocks: []blocks.Files{p.Files}}))
}

func (m *cacheModel) moveCutoff() {
	m.apply(entry.EncodeCutoff(now() - 160*minute))
	if m.refresh(); m.rng.IntN(2) == 0 {
		m.apply(entry.EncodeLowerCutoff(0))
	}
}

func (m *cacheModel) setPolicy(p expiry.Policy, previous []expiry.Previous) {
	if s := expiry.NewState(p, expiry.Times{Local: expiry.Forever}, previous, now()); s.Grace != nil {
		m.apply(entry.EncodeGracePeriod(entry.GracePeriod{State: s}))
	}
}

// changePolicy hides the samples of one series, and usually shows those of another again.
func (m *cacheModel) changePolicy() {
	p, err := expiry.Parse(fmt.Appendf(nil, `rules: [{match: '{i="%d"}', retention: 2h}]`, m.rng.IntN(4)))
	require.NoError(m, err)
	m.setPolicy(p, m.f.RetentionState().ReplacedBy(p, expiry.Times{}, math.MaxInt64))
}

func (m *cacheModel) advancePolicy() {
	m.setPolicy(m.f.RetentionPolicy(), m.f.RetentionState().Previous())
}

func (m *cacheModel) purge() { m.apply(entry.EncodePurge(m.past())) }

func (m *cacheModel) flush() {
	m.f.Storage().Freeze()
	_, err := m.f.Storage().FlushOne()
	require.NoError(m, err)
}

func (m *cacheModel) restoreSnapshot() {
	s, err := m.f.Snapshot()
	require.NoError(m, err)
	defer s.Release()
	dir := m.TempDir()
	require.NoError(m, s.Persist(m.Context(), dir))
	m.writeLate()
	m.refresh()
	require.NoError(m, m.f.Restore(dir))
}

func (m *cacheModel) passIsland() {
	m.island = true
	m.refresh()
	m.island = false
}

func (m *cacheModel) reload() { m.subqueryStep = 3*minute - m.subqueryStep }

func (m *cacheModel) editCatalog(edit func(*kv.Changes, bucket.Catalog)) {
	c, err := bucket.CatalogOf(m.f)
	require.NoError(m, err)
	var changes kv.Changes
	edit(&changes, c)
	e, err := fsm.EncodePut(kv.Unfenced, changes)
	require.NoError(m, err)
	m.apply(e)
}

// addBlock adds another writer's block, which may be too recent for queries to read it yet.
func (m *cacheModel) addBlock() {
	m.upload(m.past()-30*minute, 30*minute, []string{"", "", "a", "b"}[m.rng.IntN(4)])
}

func (m *cacheModel) upload(from, span int64, replica string) {
	dir, meta := m.block(from, span)
	put, err := bucket.Upload(m.Context(), m.bucket, dir, bucket.Meta{BlockMeta: meta}, meta.MaxTime)
	require.NoError(m, err)
	b := bucket.Block{ULID: put.ULID, MinTime: meta.MinTime, MaxTime: meta.MaxTime, Owner: bucket.Foreign, Replica: replica}
	b.Sizes, err = put.Sizes(m.Context(), m.bucket)
	require.NoError(m, err)
	m.editCatalog(func(changes *kv.Changes, c bucket.Catalog) { bucket.SetBlocks(changes, c, append(c.Blocks, b)) })
}

// removeBlock removes the blocks of HA replicas, or else the oldest block.
func (m *cacheModel) removeBlock() {
	m.editCatalog(func(changes *kv.Changes, c bucket.Catalog) {
		rest := slices.DeleteFunc(slices.Clone(c.Blocks), func(b bucket.Block) bool { return b.Replica != "" })
		if len(rest) == len(c.Blocks) && len(rest) > 0 {
			rest = rest[1:]
		}
		bucket.SetBlocks(changes, c, rest)
	})
}

// passGap makes queries warn about an unreadable block for a while.
func (m *cacheModel) passGap() {
	for _, gaps := range [][]bucket.Gap{{{Range: bucket.Range{From: now() - 2*hour, To: now() - 2*hour + 1}}}, nil} {
		m.editCatalog(func(changes *kv.Changes, _ bucket.Catalog) {
			bucket.SetState(changes, bucket.State{Listed: true, Gaps: gaps})
		})
		m.refresh()
	}
}

type countingBucket struct {
	objstore.Bucket
	reads atomic.Int64
}

func (b *countingBucket) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	b.reads.Add(1)
	return b.Bucket.GetRange(ctx, name, off, length)
}

type oneSeries struct {
	promstorage.SeriesSet
	series promstorage.Series
	calls  int
}

func (s *oneSeries) Next() bool             { s.calls++; return s.calls == 1 }
func (s *oneSeries) At() promstorage.Series { return s.series }
