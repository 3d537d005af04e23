// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
)

// term holds everything that runs during one leadership term of this node.
type term struct {
	TermOptions
	ruler         *Ruler
	ctx           context.Context // Canceled when leadership is lost.
	logger        *slog.Logger
	metrics       *prometheus.Registry // Metrics of the rule manager and the notifier.
	groupMetrics  *rules.Metrics
	notifier      *termNotifier
	rules         *rules.Manager
	began         time.Time
	notBefore     time.Time          // Earlier slots are not evaluated, unless groupState.notBefore is set.
	cancel        context.CancelFunc // Stops the background work.
	running       sync.WaitGroup
	catchUps      sync.WaitGroup // Tracks catch-up evaluations, which run outside the groups' own loops.
	config        atomic.Pointer[loadedConfig]
	sources       atomic.Pointer[sources] // The groups of the latest update.
	restart       chan struct{}           // See requestRestart.
	timetable     timetable
	ruleGroups    atomic.Pointer[[]*rules.Group] // The rule manager's lock is not available to an evaluation.
	pushed        atomic.Pointer[pushedReaders]  // See recentReaders.
	graph         atomic.Pointer[ruleGraph]      // See currentGraph.
	gapSeenAt     atomic.Pointer[time.Time]      // When an evaluation last saw a closing gap.
	downtime      downtime                       // Set by start.
	islandAlerts  islandAlerts
	resumed       map[string]bool // The keys of the groups that an earlier term has evaluated. Set by start.
	resolvedAfter time.Time       // The result of oldestValidResolution. Set by start.

	mu     sync.Mutex             // Protects groups.
	groups map[string]*groupState // By group key.
}

// TermOptions describes a period in which this node evaluates the rules.
type TermOptions struct {
	// Number is the Raft term that fences the writes, or 0 in island mode.
	Number uint64
	// IslandMode means that no quorum backs the term. Other nodes may be evaluating the same rules and
	// may reach more targets. Therefore the ruler does not send a resolution for an alert that was
	// firing before the term. The leader resolves such an alert when the quorum returns, or
	// Alertmanager does if no node refreshes it.
	IslandMode bool
	// Appendable, if set, takes the place of Options.Appendable.
	Appendable storage.AppendableV2
	// HasCurrentSamples means that an island has recent samples. The rules then continue as after a
	// failover, instead of waiting for the first scrapes. The time after StalledAt, for which the node
	// has waited for a quorum, does not count as an outage.
	HasCurrentSamples bool
	StalledAt         time.Time
}

// newTerm starts a rule manager and a notifier with the configuration cfg.
//
// Rules see every sample that was recorded earlier: a term starts only after this node has applied
// all entries that earlier leaders acknowledged, and this node's own commits return only after it
// has applied them. This holds as long as the node is the leader, which is confirmed before each
// evaluation.
func (r *Ruler) newTerm(ctx context.Context, o TermOptions, cfg *loadedConfig) (*term, error) {
	t := &term{
		TermOptions: o, ruler: r, ctx: ctx, logger: r.logger,
		groups: map[string]*groupState{}, metrics: prometheus.NewRegistry(), began: time.Now(),
		restart: make(chan struct{}, 1),
	}
	t.config.Store(cfg)
	var err error
	if t.notifier, err = r.startNotifier(ctx, o, cfg, t.metrics); err != nil {
		return nil, err
	}
	t.groupMetrics = rules.NewGroupMetrics(t.metrics)
	t.rules = t.newManager(cfg)
	r.metrics.term.Add(t.metrics)
	if err := t.start(); err != nil {
		t.stop()
		return nil, err
	}
	return t, nil
}

func (t *term) newManager(cfg *loadedConfig) *rules.Manager {
	o := t.ruler.opts
	// In Prometheus 3.17.0-rc.0, rules.Rule has the further method Metadata. With the new option
	// AutoRecordingMetadata, a group also bypasses Rule.Eval to derive the metadata of its results.
	options := &rules.ManagerOptions{
		NameValidationScheme:   cfg.conf.GlobalConfig.MetricNameValidationScheme,
		ExternalURL:            cfg.externalURL,
		QueryFunc:              t.query,
		NotifyFunc:             t.send,
		Context:                t.ctx,
		AppendableV2:           t,
		Logger:                 slog.New(lazyHandler{Handler: t.logger.With("component", "rule manager").Handler()}),
		ResendDelay:            o.ResendDelay,
		Queryable:              o.LocalSource, // This field and the next two are for Group.RestoreForState.
		OutageTolerance:        o.OutageTolerance,
		ForGracePeriod:         o.ForGracePeriod,
		GroupLoader:            t,
		DefaultRuleQueryOffset: func() time.Duration { return t.config.Load().queryOffset },
		MaxConcurrentEvals:     o.MaxConcurrentEvals,
		ConcurrentEvalsEnabled: o.ConcurrentEvals,
		Metrics:                t.groupMetrics,
		FeatureRegistry:        o.Features,
		Parser:                 o.Parser,
	}
	manager := rules.NewManager(options) // It fills in its controller, and keeps using options.
	options.RuleConcurrencyController = skippingController{options.RuleConcurrencyController}
	return manager
}

// start starts the groups from where the previous leader stopped.
func (t *term) start() error {
	var background context.Context
	background, t.cancel = context.WithCancel(t.ctx)
	// Also on error, because only running groups can be stopped.
	defer func() { t.running.Go(t.rules.Run) }()
	// Start with an empty update. Prometheus treats the groups of the first update as after a
	// restart: it restores their alerts from storage, which loses most of their state and records
	// nothing for two intervals.
	if err := t.updateManager(nil); err != nil {
		return err
	}
	if err := t.update(); err != nil {
		return err
	}
	t.resume(t.began)
	for _, g := range t.rules.RuleGroups() {
		if s := t.stateOf(g); s.behind || s.resends {
			t.catchUps.Go(func() { t.catchUp(g) })
		}
	}
	if t.IslandMode && !t.notBefore.IsZero() {
		t.catchUps.Go(func() { t.evaluateAfterFirstScrapes(background) })
	}
	if !t.IslandMode {
		t.running.Go(func() { t.collectIslandReports(background) })
	}
	t.running.Go(func() { t.runCleanup(background) })
	return nil
}

// apply applies a new configuration.
func (t *term) apply(cfg *loadedConfig) error {
	if err := t.notifier.applyConfig(cfg.conf); err != nil {
		return fmt.Errorf("notifier: %w", err)
	}
	old := t.config.Swap(cfg)
	if err := t.update(); err != nil {
		t.config.Store(old)
		return errors.Join(err, t.notifier.applyConfig(old.conf))
	}
	return nil
}

// update makes the rule manager run the groups of the term's configuration and the current stored
// groups. Groups that have not changed keep running. Ruler.applyMu must be held.
func (t *term) update() error {
	next := t.ruler.stored.load(t.config.Load())
	t.assignStateKeys(t.sources.Load(), next)
	old := t.sources.Swap(next)
	for key, stored := range next.isStored {
		t.stateOfKey(key).stored.Store(stored)
	}
	outdated, err := t.outdatedGroups(old)
	if err == nil {
		t.retire(outdated)
		err = t.updateManager(next.files()) // Succeeds, because every file has been loaded before.
	}
	if err != nil {
		t.sources.Store(old)
		return err
	}
	t.ruleGroups.Store(new(t.rules.RuleGroups()))
	// Reloads and clients can create and delete any number of groups within one term.
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.groups, func(key string, _ *groupState) bool {
		_, exists := next.isStored[key]
		return !exists
	})
	return nil
}

func (t *term) updateManager(files []string) error {
	cfg := t.config.Load()
	return t.rules.Update(cfg.interval, files, cfg.conf.GlobalConfig.ExternalLabels, cfg.externalURL.String(), t.evaluateOnBeat)
}

// requestRestart makes the ruler replace t with a new term.
func (t *term) requestRestart() {
	select {
	case t.restart <- struct{}{}:
	default:
	}
}

// stop stops all work of the term and waits for it to finish.
func (t *term) stop() {
	t.retire(t.rules.RuleGroups())
	t.rules.Stop()
	t.cancel()
	t.catchUps.Wait()
	t.running.Wait()
	t.notifier.stop(t.ctx)
	t.ruler.metrics.term.Remove(t.metrics)
}
