// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package suspects

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"math"
	"os"
	"runtime/metrics"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/internal/util/active"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/internal/util/memory"
)

const (
	// endsFile keeps the sudden ends of this node. Those of the others come from them.
	endsFile = "ends.json"
	// maxEnds and maxWorks bound what is remembered, maxName how much of a text.
	maxEnds  = 16
	maxWorks = 256
	maxName  = 400
)

// Held is work that is held back.
type Held struct {
	Kind  string    `json:"kind"`
	Name  string    `json:"name"`
	Nodes []string  `json:"nodes"` // that ended in the midst of it
	Until time.Time `json:"until"` // then one node tries it
}

// heldNow lists what is held back, nil if nothing is.
func (s *Suspects) heldNow(now time.Time) (out []Held) {
	s.mu.Lock()
	ends := s.endings()
	s.mu.Unlock()
	seen := map[uint64]bool{}
	for _, e := range ends {
		for _, w := range e.Doing {
			if seen[w.ID] {
				continue
			}
			seen[w.ID] = true
			if v := judge(slices.Clone(ends), w.ID); len(v.nodes) > 1 && now.Before(v.until) {
				out = append(out, Held{w.Kind, w.Name, v.nodes, v.until.UTC()})
			}
		}
	}
	return out
}

// endings are the known ends. mu is held.
func (s *Suspects) endings() []Ending { return slices.Collect(maps.Values(s.ends)) }

func (s *Suspects) sum() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sumLocked()
}

// sumLocked is the same on nodes that know the same ends.
func (s *Suspects) sumLocked() (sum uint64) {
	for run, e := range s.ends {
		if !e.Guessed { // each node guesses for itself
			sum ^= xxhash.Sum64String(run)
		}
	}
	return sum
}

// addLocked takes a sudden end into account. What a node says itself stands above what others guess.
func (s *Suspects) addLocked(e Ending) {
	old, have := s.ends[e.Run]
	if e.Run == "" || e.Run == s.opts.File.Run() || have && (!old.Guessed || e.Guessed) {
		return
	}
	for _, p := range s.peers {
		if p.alive && p.run == e.Run { // another node cannot reach it
			return
		}
	}
	now := time.Now()
	e.when = now.Add(-max(0, now.Round(0).Sub(e.At))) // a clock that was set since must not make it last
	if have {
		e.when = old.when // noticed at once, and known to the second
	}
	if now.Sub(e.when) > longest+together {
		return
	}
	s.ends[e.Run] = e
	if e.when.After(s.newest) {
		s.newest = e.when
	}
	if len(s.ends) > maxEnds {
		oldest := slices.MinFunc(s.endings(), func(a, b Ending) int { return a.when.Compare(b.when) })
		delete(s.ends, oldest.Run)
	}
	clear(s.good) // what went well until now may be what has changed
	if !have {
		s.opts.Logger.Warn("A node has ended suddenly", "node", e.Node, "at", e.At, "under_way", names(e.Doing))
	}
	s.retell()
}

// names are the first works, for people.
func names(works []active.Work) []string {
	var out []string
	for _, w := range works[:min(len(works), 10)] {
		out = append(out, w.Kind+" "+w.Name)
	}
	return out
}

// remember reads the former ends of this node, and adds the last one.
func (s *Suspects) remember(name string) {
	var ends []Ending
	b, err := os.ReadFile(name)
	if err == nil {
		err = json.Unmarshal(b, &ends)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		s.opts.Logger.Warn("Cannot read how this node has ended before", "file", name, "err", err)
	}
	if last := s.opts.Last; last != nil {
		s.opts.Logger.Warn("The last run of this node ended suddenly", "at", last.At, "under_way", names(last.Doing),
			"memory_used", last.UsedBytes, "memory_limit", last.LimitBytes)
		e := Ending{Node: s.id, End: *last}
		slices.SortStableFunc(e.Doing, func(a, b active.Work) int { return cmp.Compare(btoi(b.First), btoi(a.First)) })
		e.Doing = e.Doing[:min(len(e.Doing), maxWorks)]
		ends = append(ends, e)
		ends = ends[max(0, len(ends)-maxEnds):]
		b, err := json.Marshal(ends)
		if err == nil {
			err = durable.ReplaceFile(name, b)
		}
		if err != nil {
			s.opts.Logger.Warn("Cannot write down how this node has ended", "file", name, "err", err)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range ends {
		s.addLocked(e)
	}
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}

// used is the memory of this process, and its limit, 0 if there is none.
func used() (bytes, limit int64) {
	if limit = memory.Limit(); limit == math.MaxInt64 {
		limit = 0
	}
	m := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(m)
	return int64(m[0].Value.Uint64() - m[1].Value.Uint64()), limit
}

func newMetric(reg prometheus.Registerer) *prometheus.CounterVec {
	v := promauto.With(reg).NewCounterVec(prometheus.CounterOpts{
		Name: "deucalion_work_held_back_total",
		Help: "Scrapes, rules, reads and writes that were not begun because two nodes had ended suddenly in the midst of the same.",
	}, []string{"kind"})
	for _, k := range []Kind{Scrape, Rule, Read, Write} {
		v.WithLabelValues(string(k))
	}
	return v
}

const (
	// together is how far apart two sudden ends may be that have one cause, and how long their work is held back.
	together = 10 * time.Minute
	// longest bounds how long it is held back after further ends, each of which doubles the time.
	longest = 4 * time.Hour
)

// Ending is a sudden end of a node.
type Ending struct {
	Node string `json:"node"`
	active.End
	// Guessed: the node has not said it itself yet. Doing is what it had told the others, and there may have been more.
	Guessed bool `json:"guessed,omitempty"`

	when time.Time // by the clock of this node, which may have been set since At
}

// work returns the work with this id, nil if it was not under way.
func (e *Ending) work(id uint64) *active.Work {
	for i := range e.Doing {
		if e.Doing[i].ID == id {
			return &e.Doing[i]
		}
	}
	return nil
}

// verdict is what the ends say of some work.
type verdict struct {
	nodes []string // that have ended in the midst of it, one after the other; fewer than two are no suspicion
	until time.Time
}

// judge looks for ends that follow each other in the midst of the same work. Work that had ended well on a node before is innocent of the
// ends until then: a rule that is evaluated all the time is under way whenever a leader is killed.
func judge(ends []Ending, id uint64) verdict {
	slices.SortFunc(ends, func(a, b Ending) int { return cmp.Or(a.when.Compare(b.when), cmp.Compare(a.Run, b.Run)) })
	var in []*Ending
	isFirst := false
	for i := range ends {
		e := &ends[i]
		w := e.work(id)
		if w == nil {
			continue
		}
		if isFirst = w.First; !isFirst || len(in) > 0 && e.when.Sub(in[len(in)-1].when) > held(len(in))+together {
			in = in[:0]
		}
		in = append(in, e)
	}
	// The first write that ends a node has been told to nobody, so a node that is still away may have had the same.
	if len(in) == 1 && isFirst && in[0].work(id).Kind == string(Write) {
		for i := range ends {
			if e := &ends[i]; e.Guessed && e.Node != in[0].Node && e.work(id) == nil && e.when.Sub(in[0].when).Abs() <= together {
				in = append(in, e)
				break
			}
		}
	}
	var v verdict
	for _, e := range in {
		v.nodes = append(v.nodes, e.Node)
		if until := e.when.Add(held(len(in))); until.After(v.until) {
			v.until = until
		}
	}
	return v
}

// held is how long work is held back after so many ends.
func held(ends int) time.Duration {
	if ends < 2 {
		return 0
	}
	return min(together<<min(ends-2, 10), longest)
}
