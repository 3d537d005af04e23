// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import (
	"hash/maphash"
	"maps"
	"slices"
	"sync"
	"weak"
)

// layoutTable finds the layouts of other targets by a hash. It keeps none of them alive, and a
// collision only costs memory. Safe for concurrent use.
type layoutTable struct {
	mu    sync.Mutex
	slots [1024]weak.Pointer[layout]
}

// find returns the layout in the slot of hash. It puts l there if the slot is free.
func (t *layoutTable) find(hash uint64, l *layout) *layout {
	t.mu.Lock()
	defer t.mu.Unlock()
	slot := &t.slots[hash%uint64(len(t.slots))]
	other := slot.Value()
	if other == nil {
		*slot = weak.Make(l)
		return l
	}
	return other
}

// layouts lets targets share the memory of their layouts. The zero value is ready to use. Safe for
// concurrent use.
type layouts struct{ byKeys, byFamilies layoutTable }

var hashSeed = maphash.MakeSeed()

// share returns a layout that equals l. It is that of another target, if one has the same. Otherwise,
// with partly, it uses the strings of a target with the same families, such as another instance of
// the program.
func (s *layouts) share(l *layout, partly bool) *layout {
	if partly {
		similar := s.byFamilies.find(l.hashFamilies(), l)
		l = l.withMemoryOf(similar)
	}
	same := s.byKeys.find(l.hashKeys(), l)
	if same.equals(l) {
		return same
	}
	return l
}

func (l *layout) hashKeys() (hash uint64) {
	for _, line := range l.lines {
		hash = 31*hash + maphash.String(hashSeed, line.key)
	}
	return hash
}

// hashFamilies distinguishes programs without metadata by their first series.
func (l *layout) hashFamilies() (hash uint64) {
	for family := range l.families {
		hash += maphash.String(hashSeed, family)
	}
	if len(l.families) == 0 && len(l.lines) > 0 {
		return maphash.String(hashSeed, l.lines[0].key)
	}
	return hash
}

func (l *layout) equals(o *layout) bool {
	equal := func(a, b line) bool { return a.key == b.key && a.header.equals(b.header) }
	return l == o || slices.EqualFunc(l.lines, o.lines, equal) && maps.Equal(l.families, o.families)
}

// withMemoryOf returns a layout that equals l, and shares with o what both have.
func (l *layout) withMemoryOf(o *layout) *layout {
	const maxSizeRatio = 4 // The indexes below must not cost much more than l itself.
	switch {
	case l.equals(o):
		return o
	case len(o.lines) > maxSizeRatio*len(l.lines):
		return l
	}
	keys := make(map[string]string, len(o.lines))
	headers := map[string]*header{}
	for _, line := range o.lines {
		keys[line.key] = line.key
		if line.header != nil {
			headers[line.header.name()] = line.header
		}
	}

	shared := l.withLines(slices.Clone(l.lines))
	for i := range shared.lines {
		line := &shared.lines[i]
		key, found := keys[line.key]
		if found {
			line.key = key
		}
		if line.header != nil && line.header.equals(headers[line.header.name()]) {
			line.header = headers[line.header.name()]
		}
	}
	if maps.Equal(l.families, o.families) {
		shared.families = o.families
	}
	return shared
}

// name is usually unique within a response.
func (h *header) name() string {
	if len(h.comments) == 0 {
		return h.text
	}
	return h.comments[0].family
}
