// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// postings is an inverted index from label pairs to series. It returns the same results as
// index.MemPostings in a fifth of the memory. Series are added in ref order and never removed, so
// the lists can be delta encoded.
type postings struct {
	mu    sync.Mutex
	names map[string]*valueIndex
	added int // Number of series indexed so far.
	// recent holds the label that was last indexed at each position. It saves a lookup, because
	// consecutive series mostly have the same names.
	recent [32]*valueIndex

	matchedNames seriesutil.NameCache
}

// valueIndex holds the values of one label name and their postings.
type valueIndex struct {
	seriesutil.Dict
	name     string
	postings []valuePostings // Indexed by the value's number in Dict.
	// lists are encoded by appendRef. They are append-only, so a slice read under the lock stays
	// valid after unlocking.
	lists [][]byte
	// order holds the first len(order) numbers of Dict, sorted by their values. It is built on
	// demand and never modified in place.
	order []uint32
	// recent is the number of the most recently indexed value. It saves a lookup, because consecutive
	// series share most of their labels.
	recent int
}

// valuePostings locates the series that have one label value. It avoids allocating a list for a
// value with a single series, which is common for labels such as pod or request IDs.
type valuePostings struct {
	last uint32
	list uint32 // One-based index into valueIndex.lists, or 0 if last is the only series.
}

// add indexes one label of a series, and returns the number of bytes by which the postings grew.
// position counts the earlier calls for that series. ref must be higher than those of all earlier
// series.
func (p *postings) add(position int, name, value string, ref uint32) (grown int64) {
	recent := &p.recent[position%len(p.recent)]
	if *recent == nil || (*recent).name != name {
		*recent = p.names[name]
	}
	if *recent == nil {
		*recent = &valueIndex{name: name}
		p.names[name] = *recent
		grown = labelNameBytes
	}
	v := *recent
	before := v.bytes()
	listGrowth := v.add(value, ref)
	return grown + int64(v.bytes()-before+listGrowth)
}

// add adds a series to the postings of value, and returns the growth of the list's capacity.
func (v *valueIndex) add(value string, ref uint32) int {
	if len(v.postings) == 0 || v.Strings()[v.recent] != value {
		var added bool
		v.recent, added = v.Add(value)
		if added {
			v.postings = append(v.postings, valuePostings{last: ref})
			return 0
		}
	}
	s, before := &v.postings[v.recent], 0
	if s.list == 0 {
		v.lists = append(v.lists, appendRef(nil, 0, s.last))
		s.list = uint32(len(v.lists))
	} else {
		before = cap(v.lists[s.list-1])
	}
	list := &v.lists[s.list-1]
	*list = appendRef(*list, s.last, ref)
	s.last = ref
	return cap(*list) - before
}

// everySeries is the label name and value under which all series are indexed. See
// index.AllPostingsKey.
const everySeries = ""

// labelNames returns all label names, unsorted.
func (p *postings) labelNames() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	names := make([]string, 0, len(p.names))
	for name := range p.names {
		if name != everySeries {
			names = append(names, name)
		}
	}
	return names
}

// labelValues returns the values of a label, unsorted. The caller must not modify the result.
func (p *postings) labelValues(name string) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if v := p.names[name]; v != nil {
		return v.Strings()
	}
	return nil
}

// symbols returns all label names and values, sorted and deduplicated.
func (p *postings) symbols() []string {
	names := append(p.labelNames(), everySeries)
	parts := [][]string{names}
	for _, name := range names {
		parts = append(parts, p.labelValues(name))
	}
	texts := slices.Concat(parts...)
	slices.Sort(texts)
	return slices.Compact(texts)
}

// forValues returns the series whose label has one of the given values.
func (p *postings) forValues(ctx context.Context, name string, texts ...string) index.Postings {
	p.mu.Lock()
	defer p.mu.Unlock()
	v := p.names[name]
	if v == nil {
		return index.EmptyPostings()
	}
	numbers := make([]uint32, 0, len(texts))
	for _, text := range texts {
		if number, ok := v.Find(text); ok {
			numbers = append(numbers, uint32(number))
		}
	}
	return v.union(ctx, numbers)
}

// matching returns the series whose value for the label satisfies match. It calls match without
// holding the lock, because a regular expression can be slow.
func (p *postings) matching(ctx context.Context, name string, match func(string) bool) index.Postings {
	var numbers []uint32
	for i, text := range p.labelValues(name) {
		if i%32 == 0 && ctx.Err() != nil {
			return index.ErrPostings(ctx.Err())
		}
		if match(text) {
			numbers = append(numbers, uint32(i))
		}
	}
	if len(numbers) == 0 {
		return index.EmptyPostings()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.names[name].union(ctx, numbers)
}

// union returns the series that have one of the values with the given numbers. postings.mu must be
// held.
func (v *valueIndex) union(ctx context.Context, numbers []uint32) index.Postings {
	var lists []index.Postings
	var single []storage.SeriesRef
	for _, n := range numbers {
		if s := v.postings[n]; s.list > 0 {
			lists = append(lists, &deltaPostings{list: v.lists[s.list-1]})
		} else {
			single = append(single, storage.SeriesRef(s.last))
		}
	}
	if len(single) > 0 {
		slices.Sort(single)
		lists = append(lists, index.NewListPostings(slices.Compact(single)))
	}
	return index.Merge(ctx, lists...)
}

const (
	// slowSortSeries is the number of series from which sorting delays a reader noticeably.
	slowSortSeries = 250_000
	// quietPrepares is the number of calls of Prepare after which series have stopped arriving. A node
	// that is short of CPU time can go without new series for many seconds in the middle of its start.
	quietPrepares = 30
)

// Prepare indexes all new series, so that the next reader does not have to. If there are very many,
// it also sorts them, which the flush would have to do anyway. It waits with that until they have
// stopped arriving, because the arrivals need the CPU time, and one sort is cheaper than several merges.
func (t *Table) Prepare() { t.PrepareContext(context.Background(), func() bool { return false }) }

// PrepareContext is like Prepare, but abandons the sort when ctx is done, because it can take a minute.
// It also postpones the sort until isBusy has returned false for a while.
func (t *Table) PrepareContext(ctx context.Context, isBusy func() bool) {
	t.index()
	all, _ := t.Counts()
	arrived, unsorted := all-int(t.prepared.Swap(int64(all))), all
	if o := t.order.Load(); o != nil {
		unsorted -= len(*o)
	}
	if unsorted < slowSortSeries || arrived >= unsorted/100 || isBusy() {
		t.quiet.Store(0)
		return
	}
	quiet := t.quiet.Add(1)
	if quiet >= quietPrepares {
		_ = t.Sort(ctx) // Only fails if ctx is done.
	}
}

// Sort sorts all series, so that readers need not. Unlike them, it stops when ctx is done, and then
// returns its error.
func (t *Table) Sort(ctx context.Context) error {
	var canceled atomic.Bool
	defer context.AfterFunc(ctx, func() { canceled.Store(true) })()
	t.ranksUnless(&canceled)
	return ctx.Err()
}

// index brings the postings up to date and returns them. New series are indexed lazily, by the next
// reader or by Prepare. This keeps the work off the writer, which matters after a start or a
// snapshot, when all series are new.
func (t *Table) index() *postings {
	p := &t.postings
	p.mu.Lock()
	defer p.mu.Unlock()
	for sets := t.labelSets(); p.added < sets.n; {
		ls := sets.at(p.added)
		p.added++
		grown, numLabels := p.add(0, everySeries, everySeries, uint32(p.added)), 0
		ls.Range(func(l labels.Label) {
			numLabels++
			grown += p.add(numLabels, l.Name, l.Value, uint32(p.added))
		})
		t.size.index.Add(grown - estimatePostings(numLabels))
	}
	return p
}
