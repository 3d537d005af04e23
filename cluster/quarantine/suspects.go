// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package quarantine implements crash-loop protection: it stops a single scrape, rule, query or
// write (a "query of death") from crashing every node in turn.
//
// Each node records its running work in a file that survives a crash (inflight*.go), and the nodes
// exchange the work that was running when one of them crashed. Work is quarantined on all nodes if
// it was running during the crashes of two different nodes, and did not succeed on any node in
// between. A crash of all nodes at one moment is a power cut, and does not count. A node that
// crashes three times in a row during the same work quarantines it only for itself. After the
// quarantine, only one node tries the work.
//
// A load balancer retries a query on the next node within a millisecond, long before the first node
// has restarted. A node therefore announces new work, meaning work that has not succeeded there
// since the last crash, and waits for its peers to acknowledge it. Known work needs no messages.
package quarantine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/failpoint"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// Kind is a kind of work.
type Kind string

// The kinds of work.
const (
	Scrape Kind = "scrape" // Identified by job and target URL.
	Rule   Kind = "rule"
	Read   Kind = "read"
	Write  Kind = "write" // Every write is different, so all writes are new work.
)

var kinds = []Kind{Scrape, Rule, Read, Write}

// isValid is false for the other activities that a crash report lists, such as startup.
func (k Kind) isValid() bool { return slices.Contains(kinds, k) }

const (
	// peerAttemptWait is how long new work waits while another node is trying the same work.
	peerAttemptWait = time.Second
	// pollInterval is the delay between checks of whether the other node has finished.
	pollInterval = 20 * time.Millisecond
	// maxSuccesses limits the number of work items that are remembered as successful.
	maxSuccesses = 100_000
	// successTTL is how long a success is remembered at least. Older crashes are ignored, so it cannot
	// clear work of any crash after that.
	successTTL = maxQuarantine + crashWindow
)

// ErrQuarantined is returned for quarantined work, which may have crashed nodes.
var ErrQuarantined = errors.New("request quarantined")

// Roster is implemented by *cluster.Roster.
type Roster interface {
	ID() string
	// Servers returns the IDs of all members, including those that appear to be down.
	Servers() []string
	MembersChanged() <-chan struct{}
	CrashedAt(id string) time.Time
}

// Options configures Quarantine.
type Options struct {
	Roster   Roster
	RPC      transport.PeerHTTP
	Reporter attribute.FieldPublisher
	// Dir is the directory for this node's crash history.
	Dir string
	// File records this node's running work and may be nil. Last is the content that the previous
	// run left in the file, or nil if that run shut down cleanly.
	File       *InflightFile
	Last       *protocol.InflightCrash
	Logger     *slog.Logger
	Registerer prometheus.Registerer
	Memory     *memory.Policy // Optional.
}

// Quarantine tracks running work and crashes, and quarantines work that may crash nodes. Safe
// for concurrent use.
type Quarantine struct {
	opts           Options
	id             string // Local node ID.
	rejected       *prometheus.CounterVec
	announcer      *flow.Batcher // Batches announcements to the peers.
	ctx            context.Context
	cancel         context.CancelFunc
	running        sync.WaitGroup
	announceNeeded chan struct{} // Signaled when the peers need a new announcement.
	started        time.Time

	saveNeeded   chan struct{} // Signaled when the crashes have changed.
	saveMu       sync.Mutex    // Serializes saveCrashes.
	saveFailures prometheus.Counter

	mu        sync.Mutex         // Protects the fields below.
	successes map[uint64]success // The latest success of each work item on this node.
	expiredAt time.Duration      // When old successes were last deleted, relative to started.
	epoch     uint64             // Incremented by each crash and each report of one.
	marks     uint64             // See protocol.Announcement.Marks.
	trials    map[uint64]*trial  // New work in progress on this node.
	peers     map[string]*peer
	seq       uint64               // Sequence number of the last message.
	crashes   map[string]Crash     // Known crashes by run ID.
	unlogged  map[string]time.Time // When each crash that is not logged yet became known, by run ID.
	// lastCrash is the time of the most recent known crash.
	lastCrash time.Time
}

// success describes a run of some work that did not crash this node.
type success struct {
	began time.Duration // Relative to Quarantine.started.
	epoch uint64        // The work is new again once Quarantine.epoch has moved on.
}

// trial is new work: work that has not succeeded on this node since the last crash of any node.
type trial struct {
	protocol.InflightWork
	callers int
	ready   chan struct{} // Closed when this node may start the work.
	started bool          // False while this node still yields to its peers.
	busy    bool          // Another node is running the work or goes first.
}

// New returns a Quarantine and registers its handlers and status fields. The caller must call
// Start.
func New(o Options) *Quarantine {
	s := &Quarantine{
		opts: o, id: o.Roster.ID(), rejected: newMetric(o.Registerer), announceNeeded: make(chan struct{}, 1),
		successes: map[uint64]success{}, trials: map[uint64]*trial{}, peers: map[string]*peer{}, crashes: map[string]Crash{},
		started: time.Now(), saveNeeded: make(chan struct{}, 1), marks: noMarks, unlogged: map[string]time.Time{},
	}
	s.saveFailures = promauto.With(o.Registerer).NewCounter(prometheus.CounterOpts{
		Name: "deucalion_crash_history_write_failures_total",
		Help: "Failures to write the crash history, on which quarantines and their lifts are based.",
	})
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.announcer = flow.NewBatcher(s.ctx, func(ctx context.Context) (uint64, error) { s.announce(ctx); return 0, nil })
	s.loadCrashes()
	protocol.AnnounceCall.Handle(o.RPC, s.handleAnnouncement)
	protocol.LiftCall.Handle(o.RPC, s.handleLift)
	protocol.LastCrashField.PublishUnlessNil(o.Reporter, func() *protocol.InflightCrash { return o.Last })
	protocol.QuarantinedField.Publish(o.Reporter, s.List)
	return s
}

// Begin records the start of work and returns a function that records its end. If the work is
// quarantined, it returns an error that wraps ErrQuarantined. New work blocks until it has been
// announced to the peers.
func (q *Quarantine) Begin(ctx context.Context, kind Kind, name string) (end func(), err error) {
	id := InflightID(string(kind), name)
	q.mu.Lock()
	for peerID, p := range q.peers { // A client may retry here sooner than followMembers wakes up.
		q.checkCrashLocked(peerID, p)
	}
	known, epoch := q.isKnownLocked(id), q.epoch
	// All writes are new work, so they are announced only after a recent crash.
	skipAnnounce := kind == Write && time.Since(q.lastCrash) > crashWindow
	q.mu.Unlock()
	isTrial := !known && !skipAnnounce
	if isTrial {
		work := protocol.InflightWork{ID: id, Kind: string(kind), Name: Truncate(name, maxNameLength), First: true}
		if err := q.beginTrial(ctx, work); err != nil {
			return nil, err
		}
	}
	run := success{began: time.Since(q.started), epoch: epoch}
	slot := q.opts.File.Begin(id, string(kind), name, !known)
	failpoint.CrashOn(string(kind), name)
	return func() {
		q.opts.File.End(slot)
		if !skipAnnounce {
			q.recordSuccess(id, kind, run)
		}
		if isTrial {
			q.finishTrial(id)
		}
	}, nil
}

// Check returns the error of Begin for quarantined work, without recording a start. It is for work
// that first waits for another system, which cannot crash a node and must not be blamed for a crash.
func (q *Quarantine) Check(kind Kind, name string) error {
	id := InflightID(string(kind), name)
	q.mu.Lock()
	known := q.isKnownLocked(id)
	q.mu.Unlock()
	if known {
		return nil
	}
	return q.checkQuarantine(protocol.InflightWork{ID: id, Kind: string(kind)}, true)
}

// isKnownLocked reports whether the work has succeeded on this node since the last crash of any node.
func (q *Quarantine) isKnownLocked(id uint64) bool {
	last, ok := q.successes[id]
	return ok && last.epoch == q.epoch
}

// beginTrial blocks until the work has been announced and this node may try it.
func (q *Quarantine) beginTrial(ctx context.Context, w protocol.InflightWork) error {
	if err := q.checkQuarantine(w, true); err != nil {
		return err
	}
	q.awaitFirstContact(ctx)
	q.mu.Lock()
	t, joined := q.trials[w.ID], true
	if t == nil {
		w.Since = time.Now().UTC()
		t, joined = &trial{InflightWork: w, ready: make(chan struct{})}, false
		q.trials[w.ID] = t
	}
	t.callers++
	q.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, peerAttemptWait)
	defer cancel()
	alone := true
	if joined { // Another goroutine on this node is already announcing the work.
		select {
		case <-t.ready:
		case <-ctx.Done():
		}
	} else {
		alone = q.awaitTurn(ctx, t)
	}
	err := q.checkQuarantine(w, alone) // Check again, because other nodes may have crashed in the meantime.
	if err != nil {
		q.finishTrial(w.ID)
	}
	return err
}

// awaitTurn blocks until no other node is trying the same work. It returns false if another node
// still is when ctx expires.
func (q *Quarantine) awaitTurn(ctx context.Context, t *trial) (alone bool) {
	defer func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		close(t.ready)
		t.started = true
	}()
	for {
		q.mu.Lock()
		t.busy = false
		q.mu.Unlock()
		if _, err := q.announcer.Do(ctx); err != nil {
			return !errors.Is(err, context.DeadlineExceeded)
		}
		q.mu.Lock()
		if alone = !t.busy; alone {
			t.started = true // Set under the same lock, before a peer can ask.
		}
		q.mu.Unlock()
		if alone {
			return true
		}
		timeutil.Sleep(ctx, pollInterval)
	}
}

// finishTrial removes one caller from a trial.
func (q *Quarantine) finishTrial(id uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	t := q.trials[id]
	if t == nil {
		return
	}
	if t.callers--; t.callers == 0 {
		delete(q.trials, id)
		q.scheduleAnnounce()
	}
}

// scheduleAnnounce triggers an announcement in the background.
func (q *Quarantine) scheduleAnnounce() {
	select {
	case q.announceNeeded <- struct{}{}:
	default:
	}
}

// checkQuarantine returns an error unless the work may be tried now. alone indicates that no other
// node is trying it.
func (q *Quarantine) checkQuarantine(w protocol.InflightWork, alone bool) error {
	q.mu.Lock()
	v := judge(q.crashesLocked(), w.ID)
	q.mu.Unlock()
	var reason string
	switch until := v.untilOn(q.id); {
	case until.IsZero():
		return nil
	case time.Now().Before(until):
		reason = "one node will retry it after " + until.UTC().Format(time.RFC3339)
	case !alone:
		reason = "another node is trying it"
	default:
		return nil
	}
	q.rejected.WithLabelValues(w.Kind).Inc()
	return fmt.Errorf("%w: it was running when node %s crashed; %s; to allow it now, run: deucalion quarantine lift --id=%s",
		ErrQuarantined, strings.Join(v.nodes, " and then node "), reason, formatID(w.ID))
}
