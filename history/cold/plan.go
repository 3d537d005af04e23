// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cold

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/storage/view"
)

// unbounded separates real timestamps from the start time that Prometheus's API uses for a request
// without one.
const unbounded = math.MinInt64 / 2

// queryPlan lists the blocks that a query reads in addition to local storage.
type queryPlan struct {
	catalog    catalog.Catalog
	mint, maxt int64 // the closed range to read from object storage
	// blocks take precedence over local storage, and local storage over imports: the first write
	// wins.
	blocks, imports []catalog.Block
	// disjoint reports that the blocks are only read before Catalog.Kept, where local storage
	// starts.
	disjoint bool
	warnings []string
}

func (s *Samples) plan(mint, maxt int64) (p queryPlan, err error) {
	p.mint, p.maxt = mint, min(maxt, time.Now().Add(-minBlockAge).UnixMilli())
	if p.mint >= p.maxt && p.maxt < maxt {
		return p, nil
	}
	c, err := s.Catalog()
	if err != nil {
		return p, err
	}
	p.catalog, p.disjoint = c, c.First <= c.Cutoff
	if s.Warnings != nil {
		if p.warnings = s.Warnings(c, p.mint, p.maxt); s.Exact && len(p.warnings) > 0 {
			return p, errors.New(p.warnings[0])
		}
	}
	for _, b := range c.Blocks {
		// The blocks of an HA pair are read a little beyond the range, see selectReplicas.
		near := b.Replica != "" && b.Overlaps(widen(p.mint, p.maxt))
		if !near && !b.Overlaps(p.mint, p.maxt) || b.Mirrored() && max(b.MinTime, p.mint) >= c.Kept {
			continue
		}
		p.blocks = append(p.blocks, b)
		p.disjoint = p.disjoint && (b.Mirrored() || b.MaxTime <= c.Kept)
	}
	switch {
	case s.Disabled != "" && len(p.blocks) > 0:
		p.blocks, p.warnings = nil, append(p.warnings, s.Disabled)
	case p.disjoint && len(p.blocks) > 0:
		p.maxt = min(p.maxt, c.Kept-1)
	case slices.ContainsFunc(p.blocks, func(b catalog.Block) bool { return b.Imported && b.MaxTime > c.Cutoff }):
		p.imports = slices.DeleteFunc(slices.Clone(p.blocks), func(b catalog.Block) bool { return !b.Imported })
		p.blocks = slices.DeleteFunc(p.blocks, func(b catalog.Block) bool { return b.Imported })
	}
	return p, nil
}

// execute returns a querier for local storage and the blocks of a plan.
func (s *Samples) execute(p queryPlan, q storage.Querier) storage.Querier {
	remote := func(blocks []catalog.Block) storage.Querier {
		local := p.catalog.Kept
		if s.Oldest != nil {
			local = max(local, s.Oldest())
		}
		return &querier{
			store: s.Store, catalog: p.catalog, blocks: blocks, mint: p.mint, maxt: p.maxt, exact: s.Exact,
			partial: !s.Exact && p.mint >= local, partialLabels: !s.Exact && p.mint < unbounded,
		}
	}
	switch {
	case len(p.blocks) == 0:
	case p.disjoint:
		q = join(remote(p.blocks), q, func(old, local storage.Series) storage.Series { return sequence{old, local, p.catalog.Kept} })
	default:
		q = join(remote(p.blocks), q, view.Overlay)
	}
	if len(p.imports) > 0 {
		q = join(q, remote(p.imports), view.Overlay)
	}
	if len(p.warnings) == 0 {
		return q
	}
	var warnings annotations.Annotations
	for _, text := range p.warnings {
		warnings.Add(errors.New(text))
	}
	return warnQuerier{q, warnings}
}

// warnQuerier adds warnings to every result.
type warnQuerier struct {
	storage.Querier
	warnings annotations.Annotations
}

func (q warnQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	return warnSet{q.Querier.Select(ctx, sorted, hints, ms...), q.warnings}
}

func (q warnQuerier) LabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	values, warnings, err := q.Querier.LabelValues(ctx, name, hints, ms...)
	return values, warnings.Merge(q.warnings), err
}

func (q warnQuerier) LabelNames(ctx context.Context, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	names, warnings, err := q.Querier.LabelNames(ctx, hints, ms...)
	return names, warnings.Merge(q.warnings), err
}

type warnSet struct {
	storage.SeriesSet
	warnings annotations.Annotations
}

func (s warnSet) Warnings() (all annotations.Annotations) {
	all.Merge(s.SeriesSet.Warnings())
	return all.Merge(s.warnings)
}
