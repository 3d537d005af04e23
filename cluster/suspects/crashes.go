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
	// crashesFile stores this node's own crashes. Peers report theirs.
	crashesFile = "ends.json"
	// Limits on the number of remembered crashes, on the work items per crash, and on the length of
	// a work item's name.
	maxCrashes    = 16
	maxWorkItems  = 256
	maxNameLength = 400
)

// crashesLocked returns all known crashes.
func (q *Quarantine) crashesLocked() []Crash { return slices.Collect(maps.Values(q.crashes)) }

func (q *Quarantine) digest() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.digestLocked()
}

// digestLocked returns a hash that is equal on nodes that know of the same crashes.
func (q *Quarantine) digestLocked() (sum uint64) {
	for run, e := range q.crashes {
		if !e.Guessed { // Inferred crashes differ from node to node.
			sum ^= xxhash.Sum64String(run)
		}
	}
	return sum
}

// addLocked records a crash. A node's own report of a crash replaces an inferred one.
func (q *Quarantine) addLocked(e Crash) {
	old, have := q.crashes[e.Run]
	if e.Run == "" || e.Run == q.opts.File.Run() || have && (!old.Guessed || e.Guessed) {
		return
	}
	for _, p := range q.peers {
		// The node is alive, and only unreachable from the reporting node.
		if p.alive && p.run == e.Run {
			return
		}
	}
	now := time.Now()
	// Use monotonic time, so that a clock change cannot extend the quarantine.
	e.when = now.Add(-max(0, now.Round(0).Sub(e.At)))
	if have {
		// The inferred time is accurate, whereas the report has a resolution of one second.
		e.when = old.when
	}
	if now.Sub(e.when) > maxQuarantine+crashWindow {
		return
	}
	q.crashes[e.Run] = e
	if e.when.After(q.lastCrash) {
		q.lastCrash = e.when
	}
	if len(q.crashes) > maxCrashes {
		oldest := slices.MinFunc(q.crashesLocked(), func(a, b Crash) int { return a.when.Compare(b.when) })
		delete(q.crashes, oldest.Run)
	}
	clear(q.knownSafe) // Work that has been safe so far may now be the cause.
	if !have {
		q.opts.Logger.Warn("A node has crashed", "node", e.Node, "at", e.At, "in_flight", workNames(e.Doing))
	}
	q.scheduleAnnounce()
}

// workNames returns the names of the first ten work items, for logging.
func workNames(works []active.Work) []string {
	var out []string
	for _, w := range works[:min(len(works), 10)] {
		out = append(out, w.Kind+" "+w.Name)
	}
	return out
}

// loadCrashes reads this node's earlier crashes from the file, and appends the crash of the
// previous run, if any.
func (q *Quarantine) loadCrashes(name string) {
	var crashes []Crash
	b, err := os.ReadFile(name)
	if err == nil {
		err = json.Unmarshal(b, &crashes)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		q.opts.Logger.Warn("Failed to read this node's crash history", "file", name, "err", err)
	}
	if last := q.opts.Last; last != nil {
		q.opts.Logger.Warn("The previous run of this node crashed", "at", last.At, "in_flight", workNames(last.Doing),
			"memory_used", last.UsedBytes, "memory_limit", last.LimitBytes)
		e := Crash{Node: q.id, End: *last}
		slices.SortStableFunc(e.Doing, func(a, b active.Work) int { return cmp.Compare(btoi(b.First), btoi(a.First)) })
		e.Doing = e.Doing[:min(len(e.Doing), maxWorkItems)]
		crashes = append(crashes, e)
		crashes = crashes[max(0, len(crashes)-maxCrashes):]
		b, err := json.Marshal(crashes)
		if err == nil {
			err = durable.ReplaceFile(name, b)
		}
		if err != nil {
			q.opts.Logger.Warn("Failed to write this node's crash history", "file", name, "err", err)
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, e := range crashes {
		q.addLocked(e)
	}
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}

// memoryUsage returns the memory usage of the process and its limit, which is 0 if there is none.
func memoryUsage() (bytes, limit int64) {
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
		Help: "Total number of scrapes, rules, reads and writes that were not started because they are quarantined: two nodes crashed while running the same work.",
	}, []string{"kind"})
	for _, k := range []Kind{Scrape, Rule, Read, Write} {
		v.WithLabelValues(string(k))
	}
	return v
}

// Crash describes the crash of a node.
type Crash struct {
	Node string `json:"node"`
	active.End
	// Guessed is true if a peer inferred the crash and the node has not reported it yet. Doing then
	// lists only the work that the node had announced, and may be incomplete.
	Guessed bool `json:"guessed,omitempty"`

	when time.Time // Time of the crash on the local monotonic clock.
}

// work returns the work with the given ID, or nil if it was not running at the time of the crash.
func (e *Crash) work(id uint64) *active.Work {
	for i := range e.Doing {
		if e.Doing[i].ID == id {
			return &e.Doing[i]
		}
	}
	return nil
}
