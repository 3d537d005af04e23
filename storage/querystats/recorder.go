// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package querystats lists and cancels the active queries of a node, and ranks its finished queries
// by their cost. Its state is bounded and only in memory. Package api merges the lists of all nodes.
//
// To bound its memory, a node truncates the texts and limits the distinct queries. Beyond that
// limit, it drops the queries that are not in the top MaxTopN of any ranking. Each measurement of
// CPU time occupies a thread, so only a limited number of goroutines is measured at once.
//
// A query counts when it finishes, even if it has failed or was canceled. Its CPU time includes
// parallel workers and the encoding of the response. It excludes waiting, background garbage
// collection, and the downloads and index lookups for object storage. Its peak memory is an
// estimate, which can be too high for a query that has failed.
package querystats

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Read is the part of readbudget.Read that this package uses.
type Read interface {
	Memory() (reserved, peak int64, waiting bool)
	Cancel()
}

// Recorder tracks the queries of one node. Safe for concurrent use.
type Recorder struct {
	node    string
	history history
	long    longQueries
	threads atomic.Int64 // number of running stopwatches

	mu         sync.Mutex
	lastSerial uint64
	active     map[uint64]*Query
}

// New returns a recorder for the node with the given ID. Serial numbers start at random, so that an
// ID from before a restart cannot cancel another query.
func New(node string) *Recorder {
	return &Recorder{
		node: node, lastSerial: rand.Uint64(), active: map[uint64]*Query{},
		history: history{epoch: time.Now(), entries: map[uint64]*entry{}},
	}
}

// Query is an active query. The methods of a nil Query do nothing.
type Query struct {
	recorder *Recorder
	serial   uint64
	request  Request
	read     Read
	began    time.Time
	own      stopwatch // measures the goroutine that called Begin

	cpu              atomic.Int64 // nanoseconds
	neededBytes      atomic.Int64 // see ReportMemory; 0 if unknown
	queued, canceled atomic.Bool
}

type contextKey struct{}

// FromContext returns the query in ctx, or nil.
func FromContext(ctx context.Context) *Query {
	q, _ := ctx.Value(contextKey{}).(*Query)
	return q
}

// Begin lists a query and starts to measure the calling goroutine, which must also call End. A nil
// Recorder returns a nil Query.
func (r *Recorder) Begin(ctx context.Context, request Request, read Read) (context.Context, *Query) {
	if r == nil {
		return ctx, nil
	}
	q := &Query{recorder: r, request: request, read: read, began: time.Now()}
	r.long.add(request.Query)
	r.mu.Lock()
	r.lastSerial++
	q.serial = r.lastSerial
	r.active[q.serial] = q
	r.mu.Unlock()
	q.own.start(q, maxThreads)
	return context.WithValue(ctx, contextKey{}, q), q
}

// End moves the query from the active queries to the rankings, whether or not it has succeeded.
func (q *Query) End() {
	if q == nil {
		return
	}
	q.own.stop(q)
	_, peak, _ := q.read.Memory()
	peak = min(peak, cmp.Or(q.neededBytes.Load(), peak))
	r, elapsed := q.recorder, time.Since(q.began)
	r.history.add(&q.request, q.began.Add(elapsed), Cost{
		Count: 1, CPUSeconds: time.Duration(q.cpu.Load()).Seconds(), DurationSeconds: elapsed.Seconds(), PeakMemoryBytes: peak,
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.active, q.serial)
}

// ReportMemory records how much memory the query needs. The highest report replaces the reservation
// in the rankings, because even a trivial query may reserve megabytes as a margin. Calls must not be
// concurrent.
func (q *Query) ReportMemory(bytes int64) {
	if q != nil {
		q.neededBytes.Store(max(1, bytes, q.neededBytes.Load()))
	}
}

// Canceled reports whether Recorder.Cancel has canceled the query.
func (q *Query) Canceled() bool { return q != nil && q.canceled.Load() }

// Active describes an active query.
type Active struct {
	ID   string `json:"id"`
	Node string `json:"node"`
	Request
	// State is "running", "waiting" or "canceling".
	State string `json:"state"`
	// WaitingFor is "slot" or "memory" if the query is waiting.
	WaitingFor  string  `json:"waiting_for,omitempty"`
	AgeSeconds  float64 `json:"age_seconds"`
	MemoryBytes int64   `json:"memory_bytes"`

	// These repeat the age and the caller's address as VictoriaMetrics reports them.
	Duration   string `json:"duration"`
	RemoteAddr string `json:"remote_addr"`
}

// describe returns the state of q. The caller must clip the subject.
func (q *Query) describe() Active {
	node, age := q.recorder.node, time.Since(q.began).Seconds()
	reserved, _, needsMemory := q.read.Memory()
	a := Active{
		ID: fmt.Sprintf("%s-%016x", node, q.serial), Node: node, Request: q.request, State: "running",
		AgeSeconds: age, MemoryBytes: reserved, Duration: fmt.Sprintf("%.3fs", age), RemoteAddr: q.request.Caller.RemoteAddr,
	}
	switch {
	case q.Canceled():
		a.State = "canceling"
	case q.queued.Load():
		a.State, a.WaitingFor = "waiting", "slot"
	case needsMemory:
		a.State, a.WaitingFor = "waiting", "memory"
	}
	return a
}

// ParseID splits the ID of a query, and reports whether it is well-formed.
func ParseID(id string) (node string, serial uint64, ok bool) {
	i := strings.LastIndexByte(id, '-')
	serial, err := strconv.ParseUint(id[i+1:], 16, 64)
	return id[:max(i, 0)], serial, i > 0 && err == nil
}

// maxListed limits the length of an ActiveList.
const maxListed = 1000

// ActiveList has the active queries of one node, in the order of SortActive.
type ActiveList struct {
	Queries []Active `json:"queries"`
	Omitted int      `json:"omitted"`
}

// Active returns the active queries.
func (r *Recorder) Active() ActiveList {
	r.mu.Lock()
	queries := slices.Collect(maps.Values(r.active))
	r.mu.Unlock()
	all := make([]Active, len(queries))
	for i, q := range queries {
		all[i] = q.describe()
	}
	SortActive(all)
	listed := all[:min(len(all), maxListed)]
	for i := range listed {
		listed[i].Subject = listed[i].clipped()
	}
	return ActiveList{Queries: listed, Omitted: len(all) - len(listed)}
}

// SortActive puts waiting queries last, and otherwise the oldest first.
func SortActive(all []Active) {
	slices.SortFunc(all, func(a, b Active) int {
		return cmp.Or(cmp.Compare(a.WaitingFor, b.WaitingFor), cmp.Compare(b.AgeSeconds, a.AgeSeconds))
	})
}

// Cancel cancels the query with the given ID, and reports whether it was active on this node. It
// does not wait for the query to stop.
func (r *Recorder) Cancel(id string) (Active, bool) {
	node, serial, ok := ParseID(id)
	r.mu.Lock()
	defer r.mu.Unlock()
	q := r.active[serial]
	if !ok || node != r.node || q == nil {
		return Active{}, false
	}
	q.cancel()
	a := q.describe()
	a.Subject = a.clipped()
	return a, true
}

// CancelMatching cancels the active queries for which matches returns true. It sees their whole text.
func (r *Recorder) CancelMatching(matches func(Request) bool) {
	r.mu.Lock()
	queries := slices.Collect(maps.Values(r.active))
	r.mu.Unlock()
	// Matching can be slow, so it must not keep other queries from starting.
	queries = slices.DeleteFunc(queries, func(q *Query) bool { return !matches(q.request) })
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, q := range queries {
		if r.active[q.serial] != nil {
			q.cancel()
		}
	}
}

// cancel must only be called while the query is active, with the recorder's mutex held.
func (q *Query) cancel() {
	if !q.canceled.Swap(true) {
		q.read.Cancel()
	}
}
