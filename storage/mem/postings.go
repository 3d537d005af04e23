// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package mem

import (
	"context"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/internal/util/dict"
)

// postings are the series by label. They answer as index.MemPostings, in a fifth of its memory: series are added in the order of
// their numbers, and none is taken out, so the numbers can be stored as their differences.
type postings struct {
	mu    sync.Mutex
	names map[string]*values
	added int // series
}

// values are those of one label name.
type values struct {
	dict.Dict
	of    []seriesOf // by the number of the value
	lists [][]byte   // see appendRef; what was read of one under the lock may be used after it
}

// seriesOf has the series of a value. Many values have one only, as those that tell pods and requests apart.
type seriesOf struct {
	last uint32
	list uint32 // its place in values.lists, from 1; 0: there is only last
}

// add adds a series, whose number is higher than all before.
func (p *postings) add(name, value string, ref uint32) {
	v := p.names[name]
	if v == nil {
		v = &values{}
		p.names[name] = v
	}
	number, added := v.Add(value)
	if added {
		v.of = append(v.of, seriesOf{last: ref})
		return
	}
	s := &v.of[number]
	if s.list == 0 {
		v.lists = append(v.lists, appendRef(nil, 0, s.last))
		s.list = uint32(len(v.lists))
	}
	list := &v.lists[s.list-1]
	*list = appendRef(*list, s.last, ref)
	s.last = ref
}

// everySeries is the name and the value that all series have, see index.AllPostingsKey.
const everySeries = ""

// labelNames returns them in no order.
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

// labelValues returns them in no order. The caller does not write to them.
func (p *postings) labelValues(name string) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if v := p.names[name]; v != nil {
		return v.Texts()
	}
	return nil
}

// symbols returns all names and values in their order.
func (p *postings) symbols() []string {
	texts := append(p.labelNames(), everySeries)
	for _, name := range texts {
		texts = append(texts, p.labelValues(name)...)
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}

// with returns the series that have one of the values.
func (p *postings) with(ctx context.Context, name string, texts ...string) index.Postings {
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

// matching returns the series whose value of the label matches. It does so without the lock, for an expression may take long.
func (p *postings) matching(ctx context.Context, name string, match func(string) bool) index.Postings {
	var numbers []uint32
	for i, text := range p.labelValues(name) {
		if i%1024 == 0 && ctx.Err() != nil {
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

// union returns the series of some values. The lock is held.
func (v *values) union(ctx context.Context, numbers []uint32) index.Postings {
	var lists []index.Postings
	var single []storage.SeriesRef
	for _, n := range numbers {
		if s := v.of[n]; s.list > 0 {
			lists = append(lists, &refs{list: v.lists[s.list-1]})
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

// Prepare does what the next reader would have to wait for.
func (t *Table) Prepare() { t.index() }

// index returns the postings of all series. New series are added by the next reader, or by Prepare. The writer does not wait for that:
// after a start or a snapshot, all series are new.
func (t *Table) index() *postings {
	p := &t.postings
	p.mu.Lock()
	defer p.mu.Unlock()
	for n, _ := t.Counts(); p.added < n; {
		p.added++
		t.mu.RLock()
		ls := t.at(storage.SeriesRef(p.added)).labels
		t.mu.RUnlock()
		ls.Range(func(l labels.Label) { p.add(l.Name, l.Value, uint32(p.added)) })
		p.add(everySeries, everySeries, uint32(p.added))
	}
	return p
}
