// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import (
	"slices"
)

// none is the index of a series that is not in the cache.
const none = -1

// pass is the state of one scrape. It records where the response differs from the layout, and finally
// turns that into the next layout.
type pass struct {
	*Cache
	before *layout
	lines  []line // Those of before.

	// The response has the first unchanged lines of the layout, and then those of visits.
	unchanged int
	visits    []visit
	newKeys   []string // Of the series that follow those of the layout in Cache.series.

	next     int            // The line that probably comes next.
	index    map[string]int // Nil until searching has become too expensive.
	searched int            // The number of keys that find has compared.

	hasBody bool
	reader
	sampler
}

// visit is a line of the response.
type visit struct {
	header *header
	series int // An index in Cache.series, or none.
}

// begin returns the pass of the running scrape, which it starts if there is none.
func (c *Cache) begin() *pass {
	if c.pass == nil {
		l := c.layout.Load()
		c.pass = &pass{Cache: c, before: l, lines: l.lines}
		c.scrapes++
		c.size.Skipped = 0
	}
	return c.pass
}

func (p *pass) keyOf(i int) string {
	if i < len(p.lines) {
		return p.lines[i].key
	}
	return p.newKeys[i-len(p.lines)]
}

// find returns the index of the series with the given key, or none.
func (p *pass) find(key string) int {
	if p.next < len(p.lines) && p.lines[p.next].key == key {
		return p.next
	}
	// A search is cheaper than an index for the few lines that usually change.
	const maxSearches = 8
	n := len(p.series)
	if p.index == nil && p.searched < maxSearches*n {
		for j := range n {
			i := p.next + j
			if i >= n {
				i -= n
			}
			if p.keyOf(i) == key {
				p.searched += j
				return i
			}
		}
		p.searched += n
		return none
	}

	if p.index == nil {
		p.index = make(map[string]int, n)
		for i := range n {
			p.index[p.keyOf(i)] = i
		}
	}
	i, found := p.index[key]
	if !found {
		return none
	}
	return i
}

// insert adds a series to the cache, and returns its index.
func (p *pass) insert(key string, x series) int {
	i := len(p.series)
	p.series = append(p.series, x)
	p.newKeys = append(p.newKeys, key)
	if p.index != nil {
		p.index[key] = i
	}
	p.size.add(key, &x)
	p.unshared++
	return i
}

// recordHeader notes a line of the response whose series, if any, gets no line in the layout. h may be nil.
func (p *pass) recordHeader(h *header) error {
	if h == nil {
		return nil
	}
	p.record(h, none)
	return p.app.Uncached(newLineBytes)
}

// record notes the next line of the response. No series may be recorded twice.
func (p *pass) record(h *header, i int) {
	isPredicted := p.next < len(p.lines) && p.lines[p.next].header == h
	if i == none && isPredicted && p.lines[p.next].key == "" {
		i = p.next
	}
	if len(p.visits) == 0 && isPredicted && i == p.unchanged {
		p.unchanged++
	} else {
		p.visits = append(p.visits, visit{h, i})
	}
	if i != none && i < len(p.lines) {
		p.next = i + 1
	}
}

// end finishes the running scrape. The series that it has tracked become the live ones.
func (c *Cache) end(succeeded bool) {
	p := c.pass
	c.pass = nil

	// A failed scrape evicts nothing, unless such scrapes keep adding series.
	const minEntriesToEvict = 1000
	entries := len(c.series) + len(c.reports) + len(p.before.families)
	evict := succeeded || entries > 2*c.healthy+minEntriesToEvict
	if succeeded {
		c.healthy = entries
	} else {
		c.repeatMetadata()
	}
	if evict && !succeeded {
		c.all.metrics.forcedEvictions.Inc()
	}

	isSame := p.unchanged == len(p.lines) && len(p.visits) == 0 && len(p.newKeys) == 0
	keepsAllLines := !p.hasBody && !evict
	forgetsDropped := c.skipDropped && c.size.Dropped > 0
	forgetsFamily := evict && c.hasExpiredFamily()
	isStable := (isSame || keepsAllLines) && !forgetsDropped && !forgetsFamily
	if !isStable {
		p.rebuild(evict)
	}
	for i := range c.series {
		x := &c.series[i]
		x.live = x.tracked
		x.seen, x.tracked = false, false
	}
	if p.hasBody {
		c.lastParsed = c.scrapes
	}
	c.matchable = c.matchable || succeeded && c.format != opaque
	c.shareMemory(isStable)
}

// rebuild replaces the layout with that of the response. Without evict, the series that the response
// lacks stay at the end.
func (p *pass) rebuild(evict bool) {
	size := p.unchanged + len(p.visits)
	lines, all := make([]line, 0, size), make([]series, 0, size)
	add := func(h *header, i int) {
		l, x := line{header: h}, series{}
		if i != none && !(p.skipDropped && p.series[i].labels.IsEmpty()) {
			l.key, x = p.keyOf(i), p.series[i]
		}
		if l != (line{}) {
			lines, all = append(lines, l), append(all, x)
		}
	}
	for i, l := range p.lines[:p.unchanged] {
		add(l.header, i)
	}
	for _, v := range p.visits {
		add(v.header, v.series)
	}
	for i := range p.lines {
		switch {
		case p.series[i].seen:
		case evict:
			delete(p.origins, p.lines[i].key)
		default:
			add(nil, i)
		}
	}
	if len(lines) != size {
		lines, all = slices.Clone(lines), slices.Clone(all) // Frees the spare capacity.
	}

	if p.before.hasHeadersOf(lines) && !p.hasExpiredFamily() {
		p.setLayout(p.before.withLines(lines), all)
	} else {
		p.repeatMetadata()
		p.setLayout(newLayout(lines, p.familiesOf(lines, p.before.families, evict)), all)
	}
}
