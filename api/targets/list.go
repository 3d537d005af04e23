// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package targets

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/internal/redact"
)

// targetList collects one node's responses to /api/v1/targets.
type targetList struct {
	filter    targetFilter
	nodeField []byte // The end of each active target, which names the node.
	pools     map[string]*pool
	counts    targetCounts
	former    bool // Whether the formerMarker has been added.
}

// pool holds the targets of a scrape pool, each as a JSON object without its braces.
type pool struct {
	active  []*activeTarget
	dropped [][]byte
}

type activeTarget struct {
	state
	fields, url []byte // Nil if only the counts are requested.
	from        origin
	position    int // Keeps the order of targets with the same URL.
}

// newTargetList returns an empty list for the given node.
func newTargetList(node string, f targetFilter) *targetList {
	name, _ := json.Marshal(node) // Encoding a string never fails.
	return &targetList{filter: f, nodeField: []byte(`,"node":` + string(name) + "}"), pools: map[string]*pool{}}
}

// Add adds the targets in a response, which it keeps referring to. It always wants more responses.
func (t *targetList) Add(response []byte) (more bool, err error) {
	var counts targetCounts
	var states map[string][]state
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
			case "discoveryErrors":
				s.decode(&counts.Errors)
			case "states":
				s.decode(&states)
			case "former":
				s.decode(&t.former)
			default:
				s.skip()
			}
		})
	})
	t.counts.add(counts)
	for name, states := range states {
		p := t.pool([]byte(name))
		for _, s := range states {
			p.active = append(p.active, &activeTarget{state: s, from: origin{t, t.former}})
		}
	}
	return true, err
}

// addTarget filters by health again, because it can change after splitTargets has selected a target.
func (t *targetList) addTarget(s *scanner, active bool) {
	var name, url, labels, lastScrape, health []byte
	fields := s.object(func(key []byte) {
		switch string(key) {
		case "scrapePool":
			name = s.unquote()
		case "scrapeUrl":
			url = s.unquote()
		case "labels":
			labels = s.skip()
		case "lastScrape":
			lastScrape = s.unquote()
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
		p.active = append(p.active, &activeTarget{state: listedState(url, labels, lastScrape, health), fields: fields, url: url, from: origin{t, t.former}})
	} else {
		p.dropped = append(p.dropped, fields)
	}
}

func (t *targetList) pool(name []byte) *pool {
	p := t.pools[string(name)]
	if p == nil {
		p = &pool{}
		t.pools[string(name)] = p
	}
	return p
}

// mergeTargets merges the targets of at least one node, sorted by scrape pool and URL.
//
// keepDropped returns a pool's keep_dropped_targets, which each node has applied only to its own
// share. As in Prometheus, the counts still include all dropped targets.
func mergeTargets(nodes []*targetList, keepDropped func(pool string) uint) *targetList {
	all := &targetList{pools: map[string]*pool{}}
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
		p.active = withoutRepeats(p.active)
		filter := nodes[0].filter
		if filter.CountsOnly {
			if len(p.active) > 0 {
				all.counts.recount(name, p.active, filter)
			}
			p.active = nil
		}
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
func (t *targetList) WriteJSON(w *bufio.Writer) {
	names := slices.Sorted(maps.Keys(t.pools))
	opening, closing := []byte("{"), []byte("}")
	list := beginList(w, `{"activeTargets":[`)
	for _, name := range names {
		for _, target := range t.pools[name].active {
			list.add(opening, target.fields, target.from.node.nodeField)
		}
	}
	list.flush()
	list = beginList(w, `],"droppedTargets":[`)
	for _, name := range names {
		for _, fields := range t.pools[name].dropped {
			list.add(opening, fields, closing)
		}
	}
	list.flush()
	counts, _ := json.Marshal(t.counts) // Encoding strings and integers never fails.
	_, _ = w.WriteString("],")
	_, _ = w.Write(bytes.TrimPrefix(redact.TargetList(counts), opening))
}

// redactBytes is how much text is redacted at once.
const redactBytes = 32 << 10

// listWriter writes the elements of a JSON array without secrets, such as the passwords in URLs.
// Redaction comes last, because targets that differ only in a secret must not be merged.
type listWriter struct {
	w         *bufio.Writer
	separator string
	pending   []byte // Whole elements.
}

func beginList(w *bufio.Writer, prefix string) *listWriter {
	_, _ = w.WriteString(prefix)
	return &listWriter{w: w}
}

// add adds one element, which consists of parts.
func (l *listWriter) add(parts ...[]byte) {
	if l.pending == nil {
		l.pending = make([]byte, 0, redactBytes+redactBytes/4)
	}
	l.pending = append(l.pending, l.separator...)
	l.separator = ","
	for _, part := range parts {
		l.pending = append(l.pending, part...)
	}
	if len(l.pending) >= redactBytes {
		l.flush()
	}
}

// flush must be called after the last element.
func (l *listWriter) flush() {
	_, _ = l.w.Write(redact.TargetList(l.pending))
	l.pending = l.pending[:0]
}
