// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package targetlist

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"github.com/prometheus/prometheus/scrape"
)

// Targets collects one node's responses to /api/v1/targets.
type Targets struct {
	filter    Filter
	nodeField []byte // The end of each active target, which names the node.
	pools     map[string]*pool
	counts    Counts
}

// pool holds the targets of a scrape pool, each as a JSON object without its braces.
type pool struct {
	active  []*activeTarget
	dropped [][]byte
}

type activeTarget struct {
	fields, url []byte
	from        *Targets
	position    int // Keeps the order of targets with the same URL.
}

// NewTargets returns an empty list for the given node.
func NewTargets(node string, f Filter) *Targets {
	name, _ := json.Marshal(node) // Encoding a string never fails.
	return &Targets{filter: f, nodeField: []byte(`,"node":` + string(name) + "}"), pools: map[string]*pool{}}
}

// Add adds the targets in a response, which it keeps referring to. It always wants more responses.
func (t *Targets) Add(response []byte) (more bool, err error) {
	var counts Counts
	err = scanData(response, func(s *scanner) {
		s.object(func(key []byte) {
			switch string(key) {
			case "activeTargets":
				s.array(func() { t.addTarget(s, true) })
			case "droppedTargets":
				s.array(func() { t.addTarget(s, false) })
			case "activeTargetCounts":
				s.decode(&counts.Active)
			case "droppedTargetCounts":
				s.decode(&counts.Dropped)
			default:
				s.skip()
			}
		})
	})
	t.counts.add(counts)
	return true, err
}

// addTarget filters by health again, because it can change after Split has selected a target.
func (t *Targets) addTarget(s *scanner, active bool) {
	var name, url, health []byte
	fields := s.object(func(key []byte) {
		switch string(key) {
		case "scrapePool":
			name = s.unquote()
		case "scrapeUrl":
			url = s.unquote()
		case "health":
			health = s.unquote()
		default:
			s.skip()
		}
	})
	if active && !t.filter.hasHealth(scrape.TargetHealth(health)) {
		return
	}
	p := t.pool(name)
	if active {
		p.active = append(p.active, &activeTarget{fields: fields, url: url, from: t})
	} else {
		p.dropped = append(p.dropped, fields)
	}
}

func (t *Targets) pool(name []byte) *pool {
	p := t.pools[string(name)]
	if p == nil {
		p = &pool{}
		t.pools[string(name)] = p
	}
	return p
}

// MergeTargets merges the targets of at least one node, sorted by scrape pool and URL. A target that
// is moving between nodes may appear twice or not at all.
//
// keepDropped returns a pool's keep_dropped_targets, which each node has applied only to its own
// share. As in Prometheus, the counts still include all dropped targets.
func MergeTargets(nodes []*Targets, keepDropped func(pool string) uint) *Targets {
	all := &Targets{pools: map[string]*pool{}}
	if nodes[0].filter.CountsOnly {
		all.counts.Active = map[string]map[scrape.TargetHealth]int{}
	}
	for _, node := range nodes {
		all.counts.add(node.counts)
		for name, share := range node.pools {
			p := all.pool([]byte(name))
			p.active = append(p.active, share.active...)
			p.dropped = append(p.dropped, share.dropped...)
		}
	}
	for name, p := range all.pools {
		for i, target := range p.active {
			target.position = i
		}
		slices.SortFunc(p.active, func(a, b *activeTarget) int { return cmp.Or(bytes.Compare(a.url, b.url), a.position-b.position) })
		if len(p.dropped) > 0 {
			found := uint(len(p.dropped))
			p.dropped = p.dropped[:min(found, cmp.Or(keepDropped(name), found))]
		}
	}
	return all
}

// WriteJSON writes the data field of a response. Flushing w reports any error.
func (t *Targets) WriteJSON(w *bufio.Writer) {
	names := slices.Sorted(maps.Keys(t.pools))
	opening, closing := []byte("{"), []byte("}")
	list := beginList(w, `{"activeTargets":[`)
	for _, name := range names {
		for _, target := range t.pools[name].active {
			list.add(opening, target.fields, target.from.nodeField)
		}
	}
	list = beginList(w, `],"droppedTargets":[`)
	for _, name := range names {
		for _, fields := range t.pools[name].dropped {
			list.add(opening, fields, closing)
		}
	}
	counts, _ := json.Marshal(t.counts) // Encoding strings and integers never fails.
	_, _ = w.WriteString("],")
	_, _ = w.Write(bytes.TrimPrefix(counts, opening))
}

// listWriter writes the elements of a JSON array.
type listWriter struct {
	w         *bufio.Writer
	separator string
}

func beginList(w *bufio.Writer, prefix string) *listWriter {
	_, _ = w.WriteString(prefix)
	return &listWriter{w: w}
}

// add writes one element, which consists of parts.
func (l *listWriter) add(parts ...[]byte) {
	_, _ = l.w.WriteString(l.separator)
	l.separator = ","
	for _, part := range parts {
		_, _ = l.w.Write(part)
	}
}
