// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package usage records when each metric was last selected by a read.
//
// Operators drop the metrics that this package calls unused, so a used metric must never look
// unused. Every approximation errs toward "used", and incomplete data gives "unknown". Counting
// series and previewing metrics are not uses, because operators do both to find what to drop.
//
// It records selectors instead of series. That costs nothing per series, and covers cached results
// and selectors that match no series yet. A selector that names no metric is a pattern, whose
// metrics are looked up in the background.
//
// Some reads use fewer metrics than they select:
//
//   - A query or rule that only counts, with count, group, count_over_time or present_over_time,
//     uses just the metrics that it names exactly. A name pattern such as node_.* does count in a
//     rule, in a dashboard, and in a query that also reads other values. A filter on the values, as
//     in count({job="api"} > 0), makes it a normal query.
//   - A request for series, labels or exemplars uses only the metrics that its selectors name.
//   - Status pages, backups, digests and the completion of metric names use no metrics. Neither do
//     the web UI's Metrics and Cardinality pages, or its completion of labels.
//
// A selector with __ignore_usage__="" uses no metrics, except in a rule, or in a Grafana dashboard
// or alert. Those requests are recognized by the headers X-Dashboard-Uid and FromAlert, which
// Thanos and remote read do not forward. Thanos Query in local mode also does not tell a node that
// it only counts.
//
// Rules and the query calls of alert templates use the metrics that they may select, even before
// they run. If a metric's name comes entirely from a label, it counts only once the query runs.
//
// Each node keeps its recent uses in memory, and commits them to kv.MetricUses with a coarse
// resolution. A report merges the committed uses with the recent uses of all nodes. All times are
// Unix milliseconds.
//
// A node commits the first use of a metric within a second, and repeated uses hourly and at
// shutdown. It loses its uncommitted uses if it crashes, or stops while the cluster cannot commit.
// The cluster remembers about 100,000 names. Beyond that, it discards the oldest uses, and moves
// the start of the recording forward. Backups omit the uses, because their released format has no
// place for them. After a crash, the last use can be an hour early, which --unused-for allows for.
//
// querier.CountSeries reports the size of each metric, and package querystats the cost of each
// query.
package usage

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

const (
	// resolution is how far a committed use may lag behind the last use.
	resolution = int64(time.Hour / time.Millisecond)
	// maxNameBytes limits the recent uses of a node, and also the committed uses.
	maxNameBytes = 12 << 20
	// entryOverhead is the memory of one use, excluding its key.
	entryOverhead = 80
	maxKeyBytes   = 256
	// discardedKey stands for all the metrics whose use did not fit. No metric has an empty name.
	discardedKey = ""
)

// Requests is implemented by *replication.Path.
type Requests interface {
	kv.Writer
	ReadIndex(ctx context.Context) (uint64, error)
}

// Roster is implemented by *cluster.Roster.
type Roster interface {
	IsLeader() bool
	Servers() []string
}

// State is the part of *fsm.FSM that a Tracker uses.
type State interface {
	kv.Reader
	storage.Queryable
	Wait(ctx context.Context, index uint64) error
	SeriesByMetric() map[string]int
}

// Options configures a Tracker.
type Options struct {
	Requests Requests
	Roster   Roster
	State    State
	// Now defaults to time.Now.
	Now        func() time.Time
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Tracker records the uses of metrics on one node. A nil Tracker records nothing. Safe for
// concurrent use.
type Tracker struct {
	opts      Options
	maxBytes  int
	commitDue signal // A use should be committed promptly.
	lookupDue signal // There is a new pattern.
	failures  prometheus.Counter

	mu           sync.Mutex
	recent       map[string]*use
	recentBytes  int
	patterns     map[string]*pattern
	patternBytes int
}

// use holds the last use of a metric on this node, and the committed use that this node last saw.
type use struct{ last, committed int64 }

func (u *use) isDue() bool { return u.last >= u.committed+resolution }

// New returns a Tracker, which commits nothing until Run is called.
func New(o Options) *Tracker {
	if o.Now == nil {
		o.Now = time.Now
	}
	return &Tracker{
		opts: o, maxBytes: maxNameBytes, commitDue: make(signal, 1), lookupDue: make(signal, 1),
		recent: map[string]*use{}, patterns: map[string]*pattern{},
		failures: promauto.With(o.Registerer).NewCounter(prometheus.CounterOpts{
			Name: "deucalion_metric_usage_commit_failures_total",
			Help: "Failed attempts to replicate when metrics were last used. They are retried.",
		}),
	}
}

func (t *Tracker) now() int64 { return t.opts.Now().UnixMilli() }

// keyOf returns a short key that survives JSON. Names that share a key share their uses.
func keyOf(name string) string {
	return strings.ToValidUTF8(name[:min(len(name), maxKeyBytes)], "?")
}

func entryBytes(key string) int { return len(key) + entryOverhead }

func (t *Tracker) recordNames(at int64, names ...string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range names {
		if name != "" {
			t.recordLocked(keyOf(name), at)
		}
	}
}

func (t *Tracker) recordLocked(key string, at int64) {
	u := t.recent[key]
	if u == nil {
		if key != discardedKey && t.recentBytes+entryBytes(key) > t.maxBytes {
			t.recordLocked(discardedKey, at)
			return
		}
		u = &use{}
		t.recent[strings.Clone(key)] = u // The key may be part of a long query.
		t.recentBytes += entryBytes(key)
	}
	u.last = max(u.last, at)
	if u.isDue() {
		t.commitDue.send()
	}
}

// signal wakes one of the loops of Run.
type signal chan struct{}

func (s signal) send() {
	select {
	case s <- struct{}{}:
	default:
	}
}
