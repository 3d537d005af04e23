// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/util/memory"
	"github.com/deucaliondb/deucalion/internal/util/ordered"
	"github.com/deucaliondb/deucalion/internal/util/serieslist"
	own "github.com/deucaliondb/deucalion/storage"
)

// gap is an outage whose samples are still in the local stores of former islands. Rules resume
// before the merge, so they read the samples from there. Otherwise alerts would fire or resolve
// for lack of data.
type gap struct {
	outage
	islands []peer
	cache   *gapCache
}

// gapCache keeps the series that rules have read, because fetching them for every evaluation would
// triple the cost of a rule. A former island's samples do not change.
type gapCache struct {
	reads sync.Map // Holds a cachedRead for each node, selector and end time.
	bytes atomic.Int64
}

type cachedRead struct {
	mint   int64
	series []storage.Series
}

// findGap returns the gap of the latest outage, or nil if no reachable node has its samples.
func (i *Island) findGap(r outageRecord) *gap {
	o := r.latestOutages()
	islands := peersWhere(i.opts.Cluster.Members(), func(s nodeStatus) bool { return s.Newest.After(o.From) })
	if len(r.Outages) == 0 || len(islands) == 0 {
		return nil
	}
	if g := i.gap.Load(); g != nil {
		return &gap{o, islands, g.cache}
	}
	return &gap{o, islands, &gapCache{}}
}

// RuleSource returns the storage for the ruler. It adds to source the samples of the latest outage
// that have not been merged yet.
func (i *Island) RuleSource(source storage.Queryable) storage.Queryable {
	return storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		g := i.gap.Load() // First, because the gap is cleared only after its samples have been imported.
		q, err := source.Querier(mint, maxt)
		if err != nil || g == nil {
			return q, err
		}
		return &gapQuerier{Querier: q, source: source, island: i, gap: g, mint: mint, maxt: maxt}, nil
	})
}

// gapQuerier fills a gap in the results of Select. Not safe for concurrent use.
type gapQuerier struct {
	storage.Querier
	source     storage.Queryable
	island     *Island
	gap        *gap
	mint, maxt int64
	opened     []io.Closer // The other queriers on which the results depend.
}

func (q *gapQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
	var local []storage.Series
	for _, p := range q.gap.islands {
		series, err := q.readGap(ctx, p, hints, matchers)
		if err != nil {
			return storage.ErrSeriesSet(err)
		}
		local = append(local, series...)
	}
	set := q.Querier.Select(ctx, sorted, hints, matchers...) // After readGap, which may reopen it.
	if len(local) == 0 {
		return set
	}
	return fillGap(set, local, sorted)
}

// readGap returns the matching series of a former island. Shortly after the outage, a failure
// fails the rule, which leaves its alerts as they are. Later the rules continue with the gap,
// because alerting must not depend on one node.
func (q *gapQuerier) readGap(ctx context.Context, p peer, hints *storage.SelectHints, matchers []*labels.Matcher) ([]storage.Series, error) {
	i, g := q.island, q.gap
	mint, maxt := q.mint, q.maxt
	if hints != nil {
		mint, maxt = hints.Start, hints.End
	}
	end := min(g.maxt(), p.Newest.Add(time.Second).UnixMilli()) // The report may lag.
	key := fmt.Sprint(p.id, matchers, maxt-mint, end)
	mint, maxt = max(mint, g.mint(p.Episodes)), min(maxt, end)
	if mint > maxt {
		return nil, nil
	}
	if cached, ok := g.cache.reads.Load(key); ok && cached.(cachedRead).mint <= mint {
		return cached.(cachedRead).series, nil
	}
	maxt = min(maxt+maxStateAge.Milliseconds(), end) // Also for the next missed evaluations.
	series, bytes, err := i.readPeer(ctx, p.id, mint, maxt, matchers)
	reusable := err == nil && maxt == end && p.hasRejoined()
	if reusable && g.cache.bytes.Add(bytes+int64(len(key))) <= memory.Limit()/gapMemoryDivisor {
		g.cache.reads.Store(key, cachedRead{mint, series})
	}
	if err == nil || ctx.Err() != nil {
		return series, err
	}
	if !errors.Is(err, errNoStore) {
		err = fmt.Errorf("read the samples of the quorum loss from node %s: %w", p.id, err)
		i.reportFailure(ctx, "Cannot read the samples of the quorum loss from a former island; rules may lack them until the island merge", err)
		if g.recent() {
			return nil, err
		}
	}
	others := slices.DeleteFunc(slices.Clone(g.islands), func(other peer) bool { return other.id == p.id })
	rest := &gap{g.outage, others, g.cache}
	i.gap.CompareAndSwap(g, rest)
	// The samples may have been imported since the querier was opened.
	reopened, err := q.source.Querier(q.mint, q.maxt)
	if err == nil {
		q.gap, q.opened, q.Querier = rest, append(q.opened, q.Querier), reopened
	}
	return nil, err
}

func (q *gapQuerier) Close() error {
	err := q.Querier.Close()
	for _, c := range q.opened {
		err = errors.Join(err, c.Close())
	}
	return err
}

// fillGap adds the series of the former islands to replicated. It matches them by their hashes, as
// PromQL does, because a sorted Select would cost a recovering leader more than the rule itself.
func fillGap(replicated storage.SeriesSet, local []storage.Series, sorted bool) storage.SeriesSet {
	all := make([]storage.Series, 0, len(local))
	byHash := make(map[uint64]*filledSeries, len(local))
	for n, s := range local {
		if filled := byHash[s.Labels().Hash()]; filled != nil {
			filled.islands = append(filled.islands, s)
		} else {
			filled = &filledSeries{islands: slices.Clip(local[n : n+1])}
			byHash[s.Labels().Hash()] = filled
			all = append(all, filled)
		}
	}
	for replicated.Next() {
		s := replicated.At()
		if filled := byHash[s.Labels().Hash()]; filled != nil {
			filled.replicated = s
		} else {
			all = append(all, s)
		}
	}
	if sorted {
		slices.SortFunc(all, func(a, b storage.Series) int { return labels.Compare(a.Labels(), b.Labels()) })
	}
	return serieslist.New(all, replicated)
}

// filledSeries is a series as it will be after the merge.
type filledSeries struct {
	replicated storage.Series // May be nil.
	islands    []storage.Series
}

// filledIterator keeps the buffers of a filledSeries for the next one.
type filledIterator struct {
	sampleBuffer
	islands []*sampleBuffer
	missing []own.Sample
}

func (s *filledSeries) Labels() labels.Labels { return s.islands[0].Labels() }

// Iterator merges decoded samples, because decoding them again for the merge would make rules 40%
// more expensive.
func (s *filledSeries) Iterator(reuse chunkenc.Iterator) chunkenc.Iterator {
	it, ok := reuse.(*filledIterator)
	if !ok {
		it = &filledIterator{}
	}
	it.load(s.replicated)
	for n, local := range s.islands {
		if n == len(it.islands) {
			it.islands = append(it.islands, &sampleBuffer{})
		}
		it.islands[n].load(local)
		it.err = cmp.Or(it.err, it.islands[n].err)
	}
	inMergeOrder(it.islands[:len(s.islands)], func(local *sampleBuffer, skipFailed bool) {
		it.missing = filter{skipFailed: skipFailed}.appendMissing(it.missing[:0], s.Labels(), local.samples, it.samples)
		it.samples = ordered.Insert(it.samples, it.missing, func(a, b own.Sample) int { return cmp.Compare(a.T, b.T) })
	})
	return it
}
