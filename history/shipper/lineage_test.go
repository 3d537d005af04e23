// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/history/store"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// precedenceModel holds the first value that each kind of writer has written.
type precedenceModel struct {
	*harness
	rng *rand.Rand
	// Uploads only precede the imports that have not been merged with other uploads yet, so the
	// model uploads first.
	foreign, own samples
}

// add adds a block whose samples conflict with those of the others.
func (m *precedenceModel) add(step int, foreign, imported bool) {
	from := m.rng.Int64N(24) * hour
	r := bucket.Range{From: from, To: from + (1+m.rng.Int64N(24))*hour}
	s := generate("m", []int{1, 1, 2, 12}[m.rng.IntN(4)], r, 10*minute, step)
	s.fill(generate(fmt.Sprint("only", step), 1, r, hour, step))
	dir, meta := m.block(s, r)
	if foreign {
		_, err := bucket.Upload(m.Context(), m.objects, dir, bucket.Meta{BlockMeta: meta, Thanos: bucket.Thanos{Labels: m.labels.Map()}}, int64(step))
		require.NoError(m, err)
		m.list()
		m.foreign.fill(s)
		return
	}
	origin := originOf(m.fsm)
	origin.Imported, origin.Time = imported, 1+m.rng.Int64N(hour) // The clocks of the nodes differ.
	b, err := m.uploader().upload(m.Context(), m.get(), dir, newMeta(meta, m.labels, origin), nil)
	require.NoError(m, err)
	m.edit(func(e *edit) { e.replace(nil, b) })
	m.own.fill(s)
}

// recovered returns the catalog that a restore derives from the unmarked blocks.
func (m *precedenceModel) recovered(s Source) bucket.Catalog {
	c := m.get()
	metas, err := m.loadMetas(m.Context(), c.Blocks)
	require.NoError(m, err)
	r, err := Recover(m.Context(), m.objects, metas, s)
	require.NoError(m, err)
	for i, b := range r.Catalog.Blocks {
		known, _ := c.Find(b.ULID)
		r.Catalog.Blocks[i].Sizes = known.Sizes
	}
	r.Catalog.Masks = c.Masks // The harness writes no owner record.
	return r.Catalog
}

func (m *precedenceModel) check() {
	want := samples{}.fill(m.foreign).fill(m.own)
	m.requireSamples(want, m.get(), 0)
	m.requireSamples(want, m.get(), m.rng.Int64N(compactionWindow))
	m.requireSamples(want, m.recovered(Source{Labels: m.labels}), 0)
	listed, err := DescribeRange(bucket.NewCatalogReader(m.fsm), math.MinInt64, math.MaxInt64)
	require.NoError(m, err)
	m.requireSamples(want, m.recovered(Source{Labels: m.labels, Backup: new(originOf(m.fsm)), LongTerm: listed}), 0)
	m.checkRanges(listed)
}

// checkRanges checks that the description of a range has the blocks of that range, with their deletes.
func (m *precedenceModel) checkRanges(whole *client.LongTerm) {
	describe := func(t *client.LongTerm, at int64) (lines []string, blocks int) {
		listed, err := bucket.DecodeBlocks(t.Blocks)
		require.NoError(m, err)
		c := bucket.Catalog{Masks: t.Deletes, InheritedMasks: t.Inherited}
		for _, b := range listed {
			if b.Overlaps(at, at) {
				lines = append(lines, fmt.Sprint(b.ULID, len(c.Hiding(b))))
			}
		}
		return lines, len(listed)
	}
	for _, b := range m.get().Blocks {
		part, err := DescribeRange(bucket.NewCatalogReader(m.fsm), b.MinTime, b.MinTime)
		require.NoError(m, err)
		want, _ := describe(whole, b.MinTime)
		got, blocks := describe(part, b.MinTime)
		require.Equal(m, want, got)
		require.Len(m, got, blocks)
	}
}

func (m *precedenceModel) run() {
	const steps = 40
	for step := 1; step <= steps; step++ {
		switch n := m.rng.IntN(10); {
		case n < 5:
			m.add(step, n == 0, step > steps/3)
		case n < 7: // Causes the rewrite of one block.
			name := fmt.Sprintf("only%d0", m.rng.IntN(step))
			m.delete(name)
			delete(m.foreign, name)
			delete(m.own, name)
		case n < 8:
			m.edit(func(e *edit) {
				for i, b := range e.blocks {
					if b.Owner == bucket.Foreign {
						e.blocks[i].Owner = bucket.Adopted
					}
				}
			})
		case n < 9:
			m.setDisk(minScratchBytes+int64(8<<10)<<m.rng.IntN(4), 1<<20)
		default: // As in a catalog from the upgrade to 0.5.0.
			m.settle()
			m.edit(func(e *edit) {
				for i := range e.blocks {
					e.blocks[i].Lineage = bucket.Lineage{}
				}
			})
			m.list()
		}
		m.step()
		m.check()
	}
}

func TestFirstWriteWins(t *testing.T) {
	for _, seed := range testseed.List(t, 4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			(&precedenceModel{newHarness(t), rand.New(rand.NewPCG(seed, 0)), samples{}, samples{}}).run()
		})
	}
}

func TestMergedImportLosesAgainstLocalSamples(t *testing.T) {
	h, want := newHarness(t), generate("m", 3, window, minute, 1)
	h.write(want)
	h.upload(window)
	h.uploadOld(samples{"m0": {0: -1}}, window)
	h.write(samples{"n": {0: 1}})
	h.upload(window)
	h.settle()
	require.Len(t, h.get().Blocks, 2, "the import and the small upload must be merged")

	all := &store.Samples{SampleAndChunkQueryable: h.fsm.Storage(), Store: h.opts.Samples.Store, Catalog: h.catalog.Get}
	q, err := all.Querier(0, hour)
	require.NoError(t, err)
	defer q.Close()
	set := q.Select(t.Context(), true, nil, everySeries)
	require.True(t, set.Next())
	it := set.At().Iterator(nil)
	require.NotZero(t, it.Next())
	_, got := it.At()
	require.InDelta(t, want["m0"][0], got, 0)
}
