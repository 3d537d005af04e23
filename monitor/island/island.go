// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/util/gate"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/logging"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
	"github.com/deucaliondb/deucalion/monitor/island/localdb"
	"github.com/deucaliondb/deucalion/monitor/island/trigger"
	"github.com/deucaliondb/deucalion/monitor/rules"
)

const saveInterval = time.Second

// Options configures an Island. All fields are required.
type Options struct {
	Dir        string        // The node's data directory.
	After      time.Duration // Time without a quorum before island mode starts. 0 disables it.
	Cluster    *cluster.Node
	FSM        *fsm.FSM
	Imports    *imports.Importer
	Appendable *appender.Appendable
	Changed    func(notice string) // Called with the new result of Notice whenever it changes.
	// StartTimestamps enables the storage of start timestamps. See fsm.Options.
	StartTimestamps bool
	Logger          *slog.Logger
	Registerer      prometheus.Registerer
}

// Island manages a node's island mode, the degraded mode without a quorum, and the recovery
// afterwards. Safe for concurrent use.
type Island struct {
	opts          Options
	logger        *slog.Logger
	mergedSamples prometheus.Counter
	failures      prometheus.Counter
	dropped       prometheus.Counter
	shortage      func() bool // See disk.Monitor.Shortage.
	freeze        func()      // See raftnode.Machine.FreezeMemtable.
	logLimiter    logging.Limiter
	running       sync.WaitGroup
	ctx           context.Context // Canceled by Stop.
	stop          context.CancelFunc
	tasks         []func(context.Context, rules.TermOptions) // Run during island mode. Constant after Start.
	// Run while this node leads a cluster that commits. Constant after Start.
	leaderTasks []func(ctx context.Context, term uint64)
	offer       atomic.Pointer[func(string, uint64)] // See OnMerged. May be nil.
	clientReads *gate.Gate
	outbox      Outbox // See sharing.go.
	fetcher     *CopyFetcher
	askPeer     func(ctx context.Context, id, method, uri string, header http.Header, body io.Reader) (*http.Response, error)

	active   atomic.Pointer[episode]        // Nil unless the node is in island mode.
	progress atomic.Pointer[progressPeriod] // Never nil.
	gap      atomic.Pointer[gap]            // The last result of currentGap. May be nil.

	lastShortage atomic.Int64                // When this node last knew of a disk shortage, in Unix milliseconds.
	lastStall    atomic.Int64                // When this node last started, stalled or lacked a quorum, likewise.
	lacksTargets atomic.Bool                 // See ScraperView.SetLacksTargets.
	peerState    atomic.Pointer[kv.Snapshot] // The rule state of other islands. May be nil.

	unopened      atomic.Bool // See protocol.IslandStatus.Unopened.
	mergeProgress mergeProgress
	recordCache   recordCache
	lastReturn    time.Time // When the node last returned to a cluster that commits. Only used by watch.

	// untilIsland is canceled and replaced by enter, for the scrapes that wait for the log.
	untilIsland atomic.Pointer[progressPeriod]
	// The new series of the scrapes in progress.
	pendingSeries, pendingBytes atomic.Int64
	memtableReleased            atomic.Int64 // The time of the last releaseMemtable, in Unix milliseconds.

	settled     atomic.Uint64         // The latest term in which recovery was complete.
	updating    chan struct{}         // Has an element during an update of the outage record.
	merging     chan struct{}         // Has an element during a merge. Acquired before mu.
	mu          sync.Mutex            // Serializes changes to active and store.
	store       atomic.Pointer[store] // Nil if there is no local store.
	closing     atomic.Pointer[store] // The store between Interrupt and Stop.
	releaseHold func()                // Nil unless the deletes are held. Protected by mu.
}

// episode is one continuous period of island mode.
type episode struct {
	*store
	since   time.Time // Time of the last contact with a quorum.
	entered time.Time
	current bool // Whether scrapes were committed until then.
	// overlap is the range of earlier samples in the store that the cluster may have scraped too.
	overlap  writers.Range
	lowDisks atomic.Bool // The latest result of trigger.Node.OnlyLacksSpace.
	live     liveSeries
	arrivals writers.Arrivals
	cancel   context.CancelFunc
	running  sync.WaitGroup // Tracks the goroutines that run Island.tasks.
}

// New returns an Island, which does nothing until Start is called.
func New(o Options) *Island {
	metrics := promauto.With(o.Registerer)
	i := &Island{
		opts: o, logger: o.Logger, askPeer: o.Cluster.RPC.AskPeer, shortage: o.Cluster.Disk.Shortage, freeze: o.Cluster.Machine.FreezeMemtable,
		updating: make(chan struct{}, 1), merging: make(chan struct{}, 1), clientReads: gate.New(maxClientReads),
		mergedSamples: metrics.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_island_filled_samples_total",
			Help: "Samples that this node collected in island mode (without a quorum) and merged into the cluster afterwards.",
		}),
		dropped: metrics.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_island_dropped_samples_total",
			Help: "Samples of island mode that were dropped before the island merge, because they fit neither on the disk nor in memory, are corrupt, or lie in the future.",
		}),
		failures: metrics.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_island_failures_total",
			Help: "Failures to enter island mode, to persist its state, or to read or merge its samples afterwards.",
		}),
	}
	metrics.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_island",
		Help: "Whether this node is in island mode, in which it scrapes, evaluates rules and sends alerts on its own, for lack of a quorum or of disk space.",
	}, func() float64 {
		if i.active.Load() != nil {
			return 1
		}
		return 0
	})
	o.FSM.Memory().Track(memory.Series, i.memoryBytes)
	o.FSM.Memory().Track(memory.Samples, i.sampleBytes)
	i.ctx, i.stop = context.WithCancel(context.Background())
	i.progress.Store(newProgress())
	i.untilIsland.Store(newProgress())
	i.lastStall.Store(time.Now().UnixMilli())
	i.fetcher = i.newFetcher()
	o.Cluster.RPC.HandlePeers(protocol.IslandCopiesPath, &i.outbox)
	o.Cluster.RPC.HandlePeers(protocol.IslandPath, i)
	o.Cluster.RPC.HandlePeers(protocol.IslandReadPath, http.HandlerFunc(i.serveRead))
	if _, err := os.Stat(i.dir()); err == nil {
		i.holdDeletes()
		i.unopened.Store(true)
	}
	protocol.IslandAttr.Publish(o.Cluster.Reporter, i.status)
	return i
}

func (i *Island) dir() string { return filepath.Join(i.opts.Dir, "island") }

// Start starts watching for a loss of quorum.
func (i *Island) Start() {
	i.opts.Cluster.Leadership.WhileLeading(i.lead)
	i.running.Go(i.watch)
	i.running.Go(i.watchCover)
	i.running.Go(i.runUpkeep)
}

// Stop leaves island mode and stops all background work. The local store stays on disk for the next
// start. Stop waits for the scrapes and queries that use the store.
func (i *Island) Stop() error {
	i.Interrupt()
	s := i.closing.Swap(nil)
	if s == nil {
		return nil
	}
	s.drain()
	if s.hasLateScrapes {
		i.persist(s)
	}
	return s.close()
}

// Interrupt is the part of Stop that waits for no scrape or query, so that the caller can abort those
// in between. The caller must still call Stop.
func (i *Island) Interrupt() {
	i.stop()
	i.running.Wait()
	i.merging <- struct{}{}
	defer func() { <-i.merging }()
	s := i.store.Swap(nil)
	if s == nil {
		return
	}
	s.hasLateScrapes = s.openScrapes.Load() > 0
	i.persist(s) // Already now, because the process may be killed before Stop.
	i.closing.Store(s)
}

func (i *Island) persist(s *store) {
	if err := errors.Join(s.save(), s.db.Flush()); err != nil {
		i.logger.Error("Cannot persist the local store of island mode; the samples and the rule state in memory are lost", "err", err)
	}
}

// ensureStore opens or creates the local store, unless it is already open. i.mu must be held.
func (i *Island) ensureStore() {
	if i.store.Load() == nil {
		i.holdDeletes()
		i.store.Store(i.openStore())
		i.unopened.Store(false)
	}
}

// enter enters island mode, unless the trigger must be checked again.
func (i *Island) enter(state trigger.State) {
	i.mu.Lock()
	defer i.mu.Unlock()
	// The replay comes first, so that a new store does not take its deletes for later ones.
	start := time.Now()
	replayErr := i.opts.Cluster.ReplayApplied(i.ctx)
	// A large node may have made no progress only because it was still replaying its log.
	if replayErr == nil && time.Since(start) > trigger.CheckInterval && i.opts.Cluster.Roster.HasQuorum() {
		return
	}
	i.releaseMemtable()
	i.ensureStore()
	if replayErr != nil {
		i.failures.Inc()
		i.logger.Error("Cannot replay the Raft log for island mode; some data from before the restart is unavailable until quorum is restored",
			"err", replayErr)
	}
	e := &episode{store: i.store.Load(), since: state.LastContact(), entered: time.Now(), current: state.HasCurrentSamples()}
	e.entries.Add(1)
	e.db.SetMergedFrom(localdb.NothingMerged)
	r, err := i.readRecord()
	if err != nil {
		i.logger.Error("Cannot decode the outage record", "err", err)
	}
	oldest, newest := e.db.Bounds()
	e.overlap = writers.Range{From: oldest, To: min(newest+1, r.Alive.Add(outageMargin).UnixMilli())}
	if !r.olderThan(e.newest()) {
		e.clearValues()
	}
	i.reportFailure(i.ctx, "Cannot read the local store of island mode; series that have ended may stay visible", e.live.load(i.ctx, e.db))
	inherited := i.inheritRuleState(e.store)
	ctx, cancel := context.WithCancel(i.ctx)
	e.cancel = cancel
	ruling := rules.TermOptions{IslandMode: true, Appendable: ruleAppendable{i, e.store}}
	sampleAge := min(time.Since(r.Alive), time.Since(e.newest()))
	if state.RulesCanContinue(inherited, sampleAge < maxSampleAge) {
		ruling.HasCurrentSamples, ruling.StalledAt = true, e.since
	}
	e.recordArrivals(ctx, newest)
	e.lowDisks.Store(i.observeNode(time.Now()).OnlyLacksSpace())
	i.opts.Cluster.Settings.Agreement().SetSuspended(true)
	i.active.Store(e)
	i.untilIsland.Swap(newProgress()).cancel()
	e.running.Go(func() { i.fetcher.Run(ctx) })
	for _, task := range i.tasks {
		e.running.Go(func() {
			e.awaitQueuedScrapes(ctx)
			task(ctx, ruling)
		})
	}
	e.running.Go(func() { i.saveLoop(ctx, e.store) })
	cause := "Quorum lost"
	if e.lowDisks.Load() {
		cause = "No majority has enough disk space"
	}
	i.logger.Warn(cause+", entering island mode: this node scrapes, evaluates rules and serves queries on its own", "since", e.since.UTC())
	i.opts.Changed(e.notice())
}

// leave leaves island mode and waits for its tasks, including rule evaluation, to stop. It holds
// i.mu, so the store cannot be closed before then.
func (i *Island) leave() {
	i.mu.Lock()
	defer i.mu.Unlock()
	e := i.active.Load()
	if e == nil {
		return
	}
	e.cancel() // First, so that no rule completes a query without the local store.
	i.active.Store(nil)
	i.opts.Cluster.Settings.Agreement().SetSuspended(false)
	e.running.Wait()
	if i.ctx.Err() == nil { // Otherwise the node is shutting down.
		msg := "Quorum restored, leaving island mode"
		if i.progress.Load().Ended {
			msg = "Another node scrapes and alerts, leaving island mode"
		} else if e.lowDisks.Load() {
			msg = "A majority has enough disk space again, leaving island mode"
		}
		i.logger.Info(msg, "since", e.since.UTC())
	}
	i.opts.Changed("")
}

// saveLoop persists s periodically, and once more when ctx is done.
func (i *Island) saveLoop(ctx context.Context, s *store) {
	for ctx.Err() == nil {
		timeutil.Sleep(ctx, saveInterval)
		i.reportFailure(context.WithoutCancel(ctx), "Cannot persist the samples or the rule state in island mode, will retry", s.save())
	}
}

// Notice returns a message for operators that says since when the node has been in island mode and
// how to recover. It returns "" if the node is not in island mode.
func (i *Island) Notice() string {
	if e := i.active.Load(); e != nil {
		return e.notice()
	}
	return ""
}

func (e *episode) notice() string {
	if e.lowDisks.Load() {
		return fmt.Sprintf("The cluster has rejected samples since %s, because no majority of the nodes has enough free disk space. "+
			"This node scrapes and alerts on its own (island mode) and rejects writes from clients. "+
			"Free disk space; see the runbook for DeucalionDiskLow.", e.since.UTC().Format(time.RFC3339))
	}
	// Load balancer health checks match "reached no majority since" (see
	// deploy/compose/haproxy.cfg).
	return fmt.Sprintf("This node has reached no majority since %s (quorum lost). "+
		"It scrapes and alerts on its own (island mode) and rejects writes from clients. "+
		"Restart the other nodes; if their data is lost, see deucalion recover.", e.since.UTC().Format(time.RFC3339))
}
