// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// yieldInterval is the number of series or values after which a scan lets other queries run. A
// shorter scan costs less than queueing for the CPU.
const yieldInterval = 1024

// indexScan reads one source for a label or series call. The index alone does not give the result,
// because all samples of a series may be deleted or outside the range. Chunks rarely have to be
// read, though, because a chunk always has samples at its min and max times.
type indexScan struct {
	*Source
	ctx        context.Context
	mint, maxt int64
	matchers   []*labels.Matcher
	prober     seriesutil.Prober // May be nil.
	steps      int               // Since the last yield.
	// ignoresSamples makes every series count as one with a sample in the range.
	ignoresSamples bool

	b       labels.ScratchBuilder
	scratch labels.Labels
	metas   []chunks.Meta
	chunk   []byte
	decoder *Decoder // Nil until a chunk is read.
}

func newIndexScan(ctx context.Context, source *Source, mint, maxt int64, ms []*labels.Matcher) indexScan {
	p, _ := source.Index.(seriesutil.Prober)
	return indexScan{Source: source, ctx: ctx, mint: mint, maxt: maxt, matchers: ms, prober: p}
}

// step counts n series or values. It returns an error if the call was canceled.
func (s *indexScan) step(n int) error {
	s.steps += n
	if s.steps < yieldInterval {
		return nil
	}
	s.steps = 0
	cpu.TaskFromContext(s.ctx).Yield(s.ctx)
	return context.Cause(s.ctx)
}

// matchingPostings returns the series that match s.matchers.
func (s *indexScan) matchingPostings() (index.Postings, error) {
	if slices.ContainsFunc(s.matchers, visitsAllValues) {
		if err := s.step(yieldInterval); err != nil {
			return nil, err
		}
	}
	// Clone, because PostingsForMatchers sorts its arguments.
	return tsdb.PostingsForMatchers(s.ctx, s.Index, slices.Clone(s.matchers)...)
}

func visitsAllValues(m *labels.Matcher) bool {
	return m.Value == "" || m.Type == labels.MatchRegexp || m.Type == labels.MatchNotRegexp
}

// allInRange reports whether every series is known to have a sample in the range, because the
// source lies entirely within the range and has no deletes.
func (s *indexScan) allInRange() bool {
	return s.ignoresSamples || s.Gone == nil && s.MinTime >= s.mint && s.MaxTime <= s.maxt
}

// labelsOf returns the labels of a series. They are valid until the next series is read.
func (s *indexScan) labelsOf(ref storage.SeriesRef) (labels.Labels, error) {
	if err := s.Index.Series(ref, &s.b, nil); err != nil {
		return labels.EmptyLabels(), err
	}
	return s.decodedLabels(), s.step(1)
}

func (s *indexScan) decodedLabels() labels.Labels {
	if !s.Mapped {
		return s.b.Labels()
	}
	s.b.Overwrite(&s.scratch)
	return s.scratch
}

// hasSample reports whether a series has an undeleted sample in the range.
func (s *indexScan) hasSample(ref storage.SeriesRef) (_ bool, err error) {
	if s.ignoresSamples || s.Mapped && s.allInRange() { // A memtable also has series that are not committed yet.
		return true, nil
	}
	var deleted tombstones.Intervals
	if s.prober != nil && s.prober.SurelyHasSample(ref, s.mint, s.maxt) {
		if s.Gone == nil {
			return true, nil
		}
		if deleted, err = s.decode(ref, nil); len(deleted) == 0 {
			return err == nil, err
		}
	}
	if deleted, err = s.decode(ref, &s.metas); err != nil {
		return false, err
	}
	_, found, err := s.findSample(deleted)
	return found, err
}

// sampleTime returns the time of any sample that a series has in the range. It ignores deletes and
// errors.
func (s *indexScan) sampleTime(ref storage.SeriesRef) (t int64, found bool) {
	if _, err := s.decode(ref, &s.metas); err == nil {
		t, found, _ = s.findSample(nil)
	}
	return t, found
}

// findSample returns the time of an undeleted sample in the range from the chunks in s.metas.
func (s *indexScan) findSample(deleted tombstones.Intervals) (t int64, found bool, err error) {
	for _, m := range overlappingChunks(s.metas, s.mint, s.maxt) {
		overlap := tombstones.Interval{Mint: max(m.MinTime, s.mint), Maxt: min(m.MaxTime, s.maxt)}
		switch {
		case s.isVisible(m.MaxTime, deleted):
			return m.MaxTime, true, nil
		case s.isVisible(m.MinTime, deleted):
			return m.MinTime, true, nil
		case !overlap.IsSubrange(deleted):
			t, found, err = s.searchChunk(m, deleted)
		}
		if found || err != nil {
			break
		}
	}
	return t, found, err
}

// decode reads the index entry of a series, and returns its deleted intervals. metas may be nil.
func (s *indexScan) decode(ref storage.SeriesRef, metas *[]chunks.Meta) (tombstones.Intervals, error) {
	if x, ok := s.Index.(seriesutil.MetaReader); ok && s.Gone == nil {
		return nil, x.ChunkMetas(ref, &s.b, metas)
	}
	if err := s.Index.Series(ref, &s.b, metas); err != nil || s.Gone == nil {
		return nil, err
	}
	return s.Gone(ref, s.decodedLabels())
}

func (s *indexScan) isVisible(t int64, deleted tombstones.Intervals) bool {
	return s.mint <= t && t <= s.maxt && !(tombstones.Interval{Mint: t, Maxt: t}).IsSubrange(deleted)
}

// searchChunk is findSample for one chunk, which it reads.
func (s *indexScan) searchChunk(m chunks.Meta, deleted tombstones.Intervals) (t int64, found bool, _ error) {
	it, err := s.openChunk(m)
	if err != nil {
		return 0, false, err
	}
	for vt := it.Seek(s.mint); vt != chunkenc.ValNone && it.AtT() <= s.maxt; vt = it.Next() {
		if s.isVisible(it.AtT(), deleted) {
			return it.AtT(), true, nil
		}
	}
	return 0, false, it.Err()
}

func (s *indexScan) openChunk(m chunks.Meta) (chunkenc.Iterator, error) {
	if s.decoder == nil {
		s.decoder = &Decoder{}
	}
	if copier, ok := s.Chunks.(seriesutil.ChunkCopier); ok {
		encoding, data, err := copier.CopyChunk(m.Ref, &s.chunk)
		if err != nil {
			return nil, err
		}
		return s.decoder.Open(encoding, data)
	}
	c, iterable, err := s.Chunks.ChunkOrIterable(m)
	if err != nil {
		return nil, err
	}
	if x, ok := c.(*chunkenc.XORChunk); ok {
		return s.decoder.Open(chunkenc.EncXOR, x.Bytes())
	}
	if iterable == nil {
		iterable = c
	}
	return chunkIterator(iterable, nil), nil
}
