// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package quarantine

import (
	"maps"
	"runtime/metrics"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/memory"
)

const (
	// Limits on the number of remembered crashes, on the work items per crash, and on the length of
	// a work item's name.
	maxCrashes    = 16
	maxWorkItems  = 256
	maxNameLength = 400
)

// crashesLocked returns all known crashes.
func (q *Quarantine) crashesLocked() []Crash { return slices.Collect(maps.Values(q.crashes)) }

// digestLocked returns a hash that is equal on nodes that know of the same crashes.
func (q *Quarantine) digestLocked() (sum uint64) {
	for run, e := range q.crashes {
		if !e.Guessed { // Inferred crashes differ from node to node.
			sum ^= xxhash.Sum64String(run)
		}
	}
	return sum
}

// changedLocked must be called after q.crashes has changed.
func (q *Quarantine) changedLocked() {
	q.marks = noMarks
	for run, e := range q.crashes {
		h := xxhash.Sum64String(run) | 1
		if e.Witnessed {
			q.marks += h
		}
		for _, id := range e.Cleared {
			q.marks += h * id
		}
	}
	q.scheduleAnnounce()
	select {
	case q.saveNeeded <- struct{}{}:
	default:
	}
}

// addLocked records a crash, or merges it with the known record of the same crash. A node's own
// report of a crash replaces an inferred one.
func (q *Quarantine) addLocked(e Crash) {
	old, have := q.crashes[e.Run]
	if have && (!old.Guessed || e.Guessed) {
		if old.merge(&e) {
			q.crashes[e.Run] = old
			q.changedLocked()
		}
		return
	}
	if e.Run == "" || e.Run == q.opts.File.Run() {
		return
	}
	// This node adds its own report at startup, which then takes the place of an inferred crash.
	e.replaced = e.Guessed && e.Node == q.id
	now := time.Now()
	// Use monotonic time, so that a clock change cannot extend the quarantine.
	e.when = now.Add(-max(0, now.Round(0).Sub(e.At)))
	// A machine that dies silently leaves no proof, but this node has run since before the crash.
	e.Witnessed = e.Witnessed || e.when.Sub(q.started) > powerCutWindow
	if have {
		// The inferred time is accurate, whereas the report has a resolution of one second.
		e.when = old.when
		e.merge(&old)
	}
	if now.Sub(e.when) > maxQuarantine+crashWindow {
		return
	}
	// An inferred crash lacks the work that was not announced, so that work may have succeeded here
	// before this report arrived.
	for _, w := range e.Doing {
		if s, ok := q.successes[w.ID]; ok && e.precedes(q.started.Add(s.began)) {
			e.clear(w.ID)
		}
	}
	q.crashes[e.Run] = e
	if e.when.After(q.lastCrash) {
		q.lastCrash = e.when
	}
	if len(q.crashes) > maxCrashes {
		oldest := slices.MinFunc(q.crashesLocked(), func(a, b Crash) int { return a.when.Compare(b.when) })
		if delete(q.crashes, oldest.Run); oldest.Run == e.Run {
			return
		}
	}
	q.epoch++ // Work that has been safe so far may now be the cause.
	if !have {
		q.unlogged[e.Run] = now
	}
	q.changedLocked()
}

// logCrashes logs the crashes that have not been withdrawn within survivalTime.
func (q *Quarantine) logCrashes() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for run, since := range q.unlogged {
		e, known := q.crashes[run]
		if known && e.Guessed && time.Since(since) < survivalTime {
			continue
		}
		delete(q.unlogged, run)
		isOwnLast := q.opts.Last != nil && q.opts.Last.Run == run
		switch {
		case !known:
		case e.when.Before(q.started) && !isOwnLast: // Some node has logged it back then.
			q.opts.Logger.Info("Remembering an earlier crash", "node", e.Node, "at", e.At, "in_flight", workNames(e.Doing))
		default:
			q.opts.Logger.Warn("A node has crashed", "node", e.Node, "at", e.At, "in_flight", workNames(e.Doing))
		}
	}
}

// recordSuccess records that work has finished without crashing this node, which clears it of all
// crashes before it began.
func (q *Quarantine) recordSuccess(id uint64, kind Kind, s success) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if kind != Write { // A write is not repeated after it has succeeded.
		q.expireSuccessesLocked(s.began)
		if s.began >= q.successes[id].began {
			q.successes[id] = s
		}
	}
	for run, e := range q.crashes {
		if e.work(id) != nil && e.precedes(q.started.Add(s.began)) && e.clear(id) {
			q.crashes[run] = e
			q.changedLocked()
		}
	}
}

// expireSuccessesLocked forgets the work that no longer runs, such as the scrapes of removed targets.
func (q *Quarantine) expireSuccessesLocked(now time.Duration) {
	switch {
	case len(q.successes) >= maxSuccesses:
		q.successes = map[uint64]success{}
	case now-q.expiredAt >= successTTL:
		q.expiredAt = now
		maps.DeleteFunc(q.successes, func(_ uint64, s success) bool { return now-s.began > successTTL })
	}
}

// workNames returns the names of the first ten work items, for logging.
func workNames(works []protocol.InflightWork) []string {
	var out []string
	for _, w := range works[:min(len(works), 10)] {
		out = append(out, w.Kind+" "+w.Name)
	}
	return out
}

// memoryUsage returns the memory usage of the process and its limit, which is 0 if there is none.
func memoryUsage(p *memory.Policy) (bytes, limit int64) {
	if limit = p.Limit(); limit == memory.Unlimited {
		limit = 0
	}
	m := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(m)
	return int64(m[0].Value.Uint64() - m[1].Value.Uint64()), limit
}

func newMetric(reg prometheus.Registerer) *prometheus.CounterVec {
	v := promauto.With(reg).NewCounterVec(prometheus.CounterOpts{
		Name: "deucalion_work_held_back_total",
		Help: "Scrapes, rules, reads and writes that were not started because they are quarantined: nodes crashed repeatedly while running the same work.",
	}, []string{"kind"})
	for _, k := range kinds {
		v.WithLabelValues(string(k))
	}
	return v
}

// Crash is a crash with what only this node knows about it.
type Crash struct {
	protocol.CrashRecord

	when  time.Time // Time of the crash on the local monotonic clock.
	exact bool      // This node saw the crash. Otherwise when may be that of the last heartbeat.
	// replaced is true if the node runs again and has no report of the crash, as with a new disk.
	replaced bool
}

// awaitsReport reports whether the node may yet tell which work it was running.
func (e *Crash) awaitsReport() bool { return e.Guessed && !e.replaced }

// precedes reports whether the crash certainly happened before t.
func (e *Crash) precedes(t time.Time) bool {
	return t.After(e.when) && (e.exact || t.Sub(e.when) > heartbeatInterval)
}

func (e *Crash) isCleared(id uint64) bool { return slices.Contains(e.Cleared, id) }

// clear adds IDs to e.Cleared, and reports whether any was new.
func (e *Crash) clear(ids ...uint64) (changed bool) {
	for _, id := range ids {
		if !e.isCleared(id) {
			e.Cleared, changed = append(slices.Clip(e.Cleared), id), true
		}
	}
	return changed
}

// merge adds the marks of another record of the same crash, and reports whether e changed. Marks are
// never removed, so all nodes converge regardless of the order of messages.
func (e *Crash) merge(other *Crash) (changed bool) {
	changed = other.Witnessed && !e.Witnessed
	e.Witnessed, e.exact = e.Witnessed || other.Witnessed, e.exact || other.exact
	return e.clear(other.Cleared...) || changed
}

// work returns the work with the given ID, or nil if it was not running at the time of the crash.
func (e *Crash) work(id uint64) *protocol.InflightWork {
	for i := range e.Doing {
		if e.Doing[i].ID == id {
			return &e.Doing[i]
		}
	}
	return nil
}

// recordsLocked returns the known crashes as they are sent to a peer.
func (q *Quarantine) recordsLocked() (records []protocol.CrashRecord) {
	for _, e := range q.crashes {
		records = append(records, e.CrashRecord)
	}
	return records
}
