// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"cmp"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/memtable"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// sampleSearch looks for the sample of a series at a timestamp. Every node does that for every late
// sample, so it opens no readers and reuses its buffers.
type sampleSearch struct {
	ls labels.Labels
	t  int64
	// gaps loses the timestamps that the search meets, even those of deleted samples.
	gaps   memtable.Gaps
	sample Sample

	// The tiers to search, in order of increasing precedence. See tiersLocked.
	blocks    []blockView
	memtables []memtableView
	expiry    *Expiry

	decoder querier.Decoder
	finder  blocks.Finder
	metas   []chunks.Meta
	buf     []byte
}

// memtableView is a memtable with its deletes at one point in time.
type memtableView struct {
	m       *memtableTier
	deletes []Deletion
}

var searches = sync.Pool{New: func() any { return new(sampleSearch) }}

// pinTiers selects the tiers that q has to search, and keeps them until q.release.
func (s *storeState) pinTiers(q *sampleSearch) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.closed {
		return ErrClosed
	}
	q.expiry = s.Expiry().Removable()
	for _, b := range s.blocks {
		if q.Wants(b.MinTime(), b.MaxTime()-1) {
			b.Pin()
			q.blocks = append(q.blocks, b.viewLocked())
		}
	}
	slices.SortStableFunc(q.blocks, func(a, b blockView) int { return cmp.Compare(b.rank(), a.rank()) })
	add := func(m *memtableTier) {
		m.acquire()
		q.memtables = append(q.memtables, memtableView{m, m.deletes})
	}
	for _, m := range s.frozen {
		add(m)
	}
	if s.active != nil {
		add(s.active)
	}
	return nil
}

// release unpins the tiers and returns q to the pool.
func (q *sampleSearch) release() {
	for _, v := range q.blocks {
		v.b.Unpin()
	}
	for _, v := range q.memtables {
		v.m.release()
	}
	clear(q.blocks)
	clear(q.memtables)
	q.blocks, q.memtables, q.expiry, q.sample = q.blocks[:0], q.memtables[:0], nil, Sample{}
	searches.Put(q)
}

// run reports whether a tier has a sample that is not deleted, and leaves it in q.sample.
func (q *sampleSearch) run(r *Ref) (found bool, err error) {
	for _, v := range slices.Backward(q.memtables) {
		found, err = q.inMemtable(v, r.in(v.m))
		if found || err != nil {
			return found, err
		}
	}
	for _, v := range slices.Backward(q.blocks) {
		found, err = q.inBlock(v)
		if found || err != nil {
			return found, err
		}
	}
	return false, nil
}

// inMemtable is run for one memtable. If ref is 0, it finds the series by its labels.
func (q *sampleSearch) inMemtable(v memtableView, ref storage.SeriesRef) (found bool, err error) {
	mint, maxt := v.m.Bounds()
	if !q.Wants(mint, maxt) {
		return false, nil
	}
	if ref == 0 {
		ref = v.m.Find(q.ls)
	}
	if ref == 0 {
		return false, nil
	}
	// Retries of the newest sample come when the cluster is overloaded, so they must be cheap.
	if value, ok := v.m.FloatAt(ref, q.t); ok {
		q.gaps.EndAt(q.t)
		q.sample, found = Sample{T: q.t, V: value}, true
	} else {
		found, err = v.m.Search(ref, q, &q.buf)
	}
	// Most lookups find nothing, and a tier can have thousands of unresolved deletes.
	return found && !hides(v.deletes, q.ls, q.t) && !hides(q.expiry.Pending(mint, maxt+1, 0), q.ls, q.t), err
}

// inBlock is run for one block.
func (q *sampleSearch) inBlock(v blockView) (found bool, err error) {
	ref, err := q.finder.Find(v.b.Block, q.ls, &q.metas)
	if ref == 0 || err != nil {
		return false, err
	}
	deleted, err := v.tombs.Get(ref)
	if err != nil || (tombstones.Interval{Mint: q.t, Maxt: q.t}).IsSubrange(deleted) {
		q.gaps.EndAt(q.t)
		return false, err
	}
	for _, m := range q.metas {
		if !q.Wants(m.MinTime, m.MaxTime) {
			continue
		}
		encoding, data, err := v.b.CopyChunk(m.Ref, &q.buf)
		if err != nil {
			return false, err
		}
		found, err = q.Search(encoding, data)
		if found || err != nil {
			return found && !hides(v.tier(q.expiry).deletes, q.ls, q.t), err
		}
	}
	return false, nil
}

// Wants implements memtable.ChunkSearcher. It also applies to whole tiers.
func (q *sampleSearch) Wants(mint, maxt int64) bool {
	if q.t < mint {
		q.gaps.EndAt(mint) // Its samples stay unknown.
	}
	return mint <= q.t && q.t <= maxt
}

// Search implements memtable.ChunkSearcher.
func (q *sampleSearch) Search(e chunkenc.Encoding, data []byte) (found bool, err error) {
	it, err := q.decoder.Open(e, data)
	if err != nil {
		return false, err
	}
	kind := it.Seek(q.t)
	if kind != chunkenc.ValNone && it.AtT() == q.t {
		q.gaps.EndAt(q.t)
		q.sample = SampleAt(it, kind)
		return true, nil
	}
	for kind != chunkenc.ValNone && q.gaps.Take(it.AtT()) {
		kind = it.Next()
	}
	return false, it.Err()
}
