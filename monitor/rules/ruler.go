// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/features"

	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/storage/gaps"
)

const (
	startRetryDelay   = 5 * time.Second       // After a failure to start evaluation.
	confirmRetryDelay = 50 * time.Millisecond // After a failure to confirm leadership.
)

// Cluster is the part of island.RulerView that a Ruler uses. The methods are documented there.
type Cluster interface {
	WhileRuling(fn func(context.Context, TermOptions))
	ConfirmLeader(ctx context.Context) error
	MergePending() bool
	MayHaveLeader() bool
}

// Options configures a Ruler. All fields are required unless marked optional.
type Options struct {
	Cluster Cluster
	// Peers relays alerts and compares rules.
	Peers Peers
	// Appendable receives the samples that rules record, together with the rule state. It must
	// honor appender.WithParams, as *appender.Appendable does. State reads that state back. Engine
	// runs queries against Source, which must include the recorded samples.
	Appendable storage.AppendableV2
	State      State
	Source     storage.Queryable
	Engine     promql.QueryEngine
	// LocalSource is Source without object storage and remote reads. Alerts are restored from it, so
	// that a term starts while those are down.
	LocalSource storage.Queryable
	// Gaps lists the time ranges in which Source is incomplete. LookbackDelta must be that of Engine.
	Gaps          *gaps.List
	LookbackDelta time.Duration
	// Pushes tells which series are pushed, as *fsm.FSM does.
	Pushes PushState
	// Watcher signals changes of the rule groups that are stored in State.
	Watcher kv.Watcher
	// Suspects quarantines rules that may have crashed other nodes.
	Suspects *quarantine.Quarantine
	// Scraper tells when this node, as an island, has stored a scrape of every target.
	Scraper interface{ AwaitIslandScrapes(context.Context) error }
	// Parser must be the parser that Engine uses.
	Parser parser.Parser

	// OutageTolerance, ForGracePeriod and ResendDelay correspond to Prometheus's --rules.alert.*
	// flags.
	OutageTolerance, ForGracePeriod, ResendDelay time.Duration
	// ConcurrentEvals enables concurrent evaluation of the independent rules in a group.
	// MaxConcurrentEvals limits the concurrency across all groups.
	ConcurrentEvals    bool
	MaxConcurrentEvals int64

	// QueueCapacity (in alerts per Alertmanager), MaxBatchSize and Drain correspond to Prometheus's
	// --alertmanager.* flags.
	QueueCapacity, MaxBatchSize int
	Drain                       bool
	// Transport replaces the configured HTTP client for Alertmanagers in tests. Optional.
	Transport http.RoundTripper

	// SDMetrics holds the service discovery metrics that all discovery managers share.
	SDMetrics *discovery.SDMetrics
	// Features collects the features listed by /api/v1/features. Optional.
	Features   features.Collector
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Ruler evaluates rules and sends alerts while this node is the leader. It creates a new rule
// manager and notifier for each term. Safe for concurrent use.
type Ruler struct {
	opts      Options
	cluster   Cluster
	peers     Peers // Nil if opts.Peers is.
	logger    *slog.Logger
	metrics   *rulerMetrics
	createdAt time.Time
	discovery *alertmanagerDiscovery
	isolation *isolation
	agreement *rollout.Registry
	stored    *storedLoader
	watching  sync.WaitGroup      // Tracks watch and isolation.watch.
	queries   appender.WorkerPool // Tracks the queries of rules, which can outlast their term.

	applyMu channelMutex                 // Held while a configuration or the stored groups are applied.
	config  atomic.Pointer[loadedConfig] // The result of effectiveConfig. Nil before the first configuration.

	configured chan struct{}   // Closed by the first configuration.
	stopping   context.Context // Canceled by Stop.
	stop       context.CancelFunc
	aborted    context.Context // Canceled when the context of Stop is done.
	abort      context.CancelFunc
	termMu     sync.Mutex           // Held for the duration of a term.
	current    atomic.Pointer[term] // Nil while this node is not evaluating rules.

	islandReport atomic.Pointer[islandReport] // Nil unless this node has just left island mode.
}

// channelMutex has a capacity of 1. Its holder may wait for the network, whereas simulated time does
// not advance while a goroutine waits for a sync.Mutex.
type channelMutex chan struct{}

func (m channelMutex) Lock()   { m <- struct{}{} }
func (m channelMutex) Unlock() { <-m }

// New returns a Ruler, registers its metrics and starts Alertmanager discovery. No rules are
// evaluated before the first configuration is applied. The caller must call Stop.
func New(o Options) (*Ruler, error) {
	r := &Ruler{opts: o, agreement: o.Peers.Agreement, logger: o.Logger.With("component", "rules"), configured: make(chan struct{})}
	r.cluster, r.peers = o.Cluster, o.Peers
	r.applyMu, r.createdAt = make(channelMutex, 1), time.Now()
	r.stopping, r.stop = context.WithCancel(context.Background())
	r.aborted, r.abort = context.WithCancel(context.Background())
	r.metrics = newRulerMetrics(o.Registerer, r.current.Load)
	r.stored = &storedLoader{state: o.State, parser: o.Parser, logger: r.logger, metrics: r.metrics}
	var err error
	if r.discovery, err = startAlertmanagerDiscovery(o); err != nil {
		return nil, err
	}
	r.registerNoAlertmanager(o.Registerer)
	r.isolation = &isolation{peers: r.peers, discovery: r.discovery}
	r.joinPeers(o.Peers)
	r.watching.Go(func() { r.isolation.watch(r.stopping) })
	storedChanged := r.storedChanged() // Before anything reads the groups.
	r.watching.Go(func() { r.watch(storedChanged) })
	o.Cluster.WhileRuling(r.lead)
	return r, nil
}

func (r *Ruler) applyLoaded(loaded *loadedConfig) error {
	r.applyMu.Lock()
	defer r.applyMu.Unlock()
	first := r.config.Load() == nil
	if err := r.activate(loaded); err != nil {
		return err
	}
	if first {
		close(r.configured)
	}
	return nil
}

// watch applies changes of the agreed configuration and of the stored groups, until Stop.
func (r *Ruler) watch(storedChanged <-chan struct{}) {
	for {
		agreementChanged, retry := r.agreement.Changed(), (<-chan time.Time)(nil)
		if err := r.releaseKept(); err != nil {
			r.metrics.failures.Inc()
			r.logger.Error("Cannot apply the agreed rules, will retry", "err", err)
			retry = time.After(startRetryDelay)
		}
		select {
		case <-r.stopping.Done():
			return
		case <-agreementChanged:
		case <-retry:
		case <-storedChanged:
			storedChanged = r.storedChanged()
			start := time.Now()
			r.applyStored()
			// An update parses all rules, so a series of changes could otherwise occupy a CPU.
			timeutil.Sleep(r.stopping, min(time.Since(start), maxUpdatePause))
		}
	}
}

// lead evaluates rules for one term.
func (r *Ruler) lead(ctx context.Context, o TermOptions) {
	r.termMu.Lock()
	defer r.termMu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.aborted, cancel)()
	evaluating, stopEvaluating := context.WithCancel(ctx)
	defer stopEvaluating()
	defer context.AfterFunc(r.stopping, stopEvaluating)()
	select {
	case <-r.configured:
	case <-evaluating.Done():
	}
	for evaluating.Err() == nil {
		timedOut := r.awaitAgreed(evaluating, o)
		if evaluating.Err() != nil {
			return
		}
		t := r.startTerm(ctx, o)
		if t == nil {
			timeutil.Sleep(evaluating, startRetryDelay)
			continue
		}
		r.awaitRestart(evaluating, t, timedOut)
		r.applyMu.Lock() // An update must not start groups in a term that has stopped.
		r.current.Store(nil)
		r.applyMu.Unlock()
		t.stop()
		if t.IslandMode && ctx.Err() != nil {
			r.offerIslandReport(t)
		}
	}
}

// awaitRestart returns when ctx is done, or when t must be restarted. That includes losing the agreed
// settings, unless outvoted says that the term has started without them.
func (r *Ruler) awaitRestart(ctx context.Context, t *term, outvoted bool) {
	for {
		agreementChanged := r.agreement.Changed()
		if r.lackedSection() == "" {
			outvoted = false
		} else if !outvoted && !t.IslandMode {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-t.restart:
			return
		case <-agreementChanged:
		}
	}
}

// startTerm starts rule evaluation. On failure it logs the error and returns nil.
func (r *Ruler) startTerm(ctx context.Context, o TermOptions) *term {
	r.applyMu.Lock()
	defer r.applyMu.Unlock()
	t, err := r.newTerm(ctx, o, r.config.Load())
	if err != nil {
		r.metrics.failures.Inc()
		r.logger.Error("Cannot start rule evaluation, will retry", "err", err)
		return nil
	}
	r.current.Store(t)
	return t
}

// confirmLeader returns nil once a quorum has confirmed that this node is the leader. It retries
// for the given time. An attempt that is merely slow gets confirmTimeout, if that is longer.
func (r *Ruler) confirmLeader(ctx context.Context, retryFor time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, max(retryFor, confirmTimeout))
	defer cancel()
	for start := time.Now(); ; {
		err := r.cluster.ConfirmLeader(ctx)
		if err == nil || time.Since(start) >= retryFor {
			return err
		}
		timeutil.Sleep(ctx, confirmRetryDelay)
		if ctx.Err() != nil {
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
	}
}

// Stop permanently stops evaluation, and gives the groups in flight a second to finish. If this node
// is the leader and Options.Drain is set, it then sends the queued alerts for up to 10 seconds. Call
// Stop before transferring leadership, because only the leader sends alerts. Canceling ctx aborts
// both steps.
func (r *Ruler) Stop(ctx context.Context) {
	defer context.AfterFunc(ctx, r.abort)()
	r.stop()
	r.termMu.Lock()
	defer r.termMu.Unlock()
	r.discovery.cancel()
	r.discovery.wg.Wait()
	r.watching.Wait()
	r.queries.Close()
}

// RuleGroups returns the groups that this node evaluates.
func (r *Ruler) RuleGroups() []*rules.Group {
	t := r.current.Load()
	if t == nil {
		return nil
	}
	return t.rules.RuleGroups()
}
