// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package ruler evaluates rules and notifies Alertmanagers on the leader, with the rules and notifier packages of Prometheus.
// What the leader knows of them is in the replicated state, and the next leader goes on from there: see state.go.
package ruler

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/features"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/suspects"
	"github.com/deucaliondb/deucalion/internal/util/libmetrics"
)

const (
	beginAgain   = 5 * time.Second       // after a term that could not begin
	confirmAgain = 50 * time.Millisecond // after a question whether this node leads
)

// Cluster is what a Ruler needs of *cluster.Node, which describes it.
type Cluster interface {
	WhileLeading(fn func(ctx context.Context))
	ConfirmLeader(ctx context.Context) error
}

// Options configure a Ruler. All fields must be given unless they say otherwise.
type Options struct {
	Cluster Cluster
	// Appendable, an *appender.Appendable, takes what rules record, State is where it goes, and Engine queries Source, which
	// is that state and perhaps more.
	Appendable storage.AppendableV2
	State      State
	Source     storage.Queryable
	Engine     promql.QueryEngine
	// Suspects holds back what other nodes may have died of; may be nil.
	Suspects *suspects.Suspects
	// Parser is the one that Engine was made with.
	Parser parser.Parser

	// OutageTolerance, ForGracePeriod and ResendDelay are the flags --rules.alert.* of Prometheus.
	OutageTolerance, ForGracePeriod, ResendDelay time.Duration
	// ConcurrentEvals evaluates independent rules of a group at once, at most MaxConcurrentEvals of all groups.
	ConcurrentEvals    bool
	MaxConcurrentEvals int64

	// QueueCapacity (alerts for each Alertmanager), MaxBatchSize and Drain are the flags --alertmanager.* of Prometheus.
	QueueCapacity, MaxBatchSize int
	Drain                       bool
	// Transport takes the place of what the configuration says of the way to Alertmanagers, for tests; may be nil.
	Transport http.RoundTripper

	// SDMetrics are those of the service discovery of the whole process.
	SDMetrics *discovery.SDMetrics
	// Features is shown by /api/v1/features; may be nil.
	Features   features.Collector
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Ruler evaluates rules and notifies Alertmanagers while this node leads. Prometheus's managers live for one term.
// Goroutine-safe.
type Ruler struct {
	opts    Options
	logger  *slog.Logger
	metrics *rulerMetrics
	found   *alertmanagers

	applyMu sync.Mutex // held while a configuration is put in force; protects the following
	plan    *plan      // nil before the first ApplyConfig

	planned  chan struct{}   // closed by the first ApplyConfig
	stopping context.Context // ended by Stop
	stop     context.CancelFunc
	aborted  context.Context // ended when Stop has no more time
	abort    context.CancelFunc
	termMu   sync.Mutex           // held for the length of a term
	current  atomic.Pointer[term] // nil while this node does not evaluate
}

// New registers its metrics and starts looking for Alertmanagers. It evaluates nothing before the first ApplyConfig.
// Stop ends it.
func New(o Options) (*Ruler, error) {
	r := &Ruler{opts: o, logger: o.Logger.With("component", "rules"), planned: make(chan struct{})}
	r.stopping, r.stop = context.WithCancel(context.Background())
	r.aborted, r.abort = context.WithCancel(context.Background())
	r.metrics = newRulerMetrics(o.Registerer, func() bool { return r.current.Load() != nil })
	var err error
	if r.found, err = findAlertmanagers(o); err != nil {
		return nil, err
	}
	o.Cluster.WhileLeading(r.lead)
	return r, nil
}

// ApplyConfig puts the rule files, the global section and the alerting section of c in force. It works on every node: one
// that does not lead reads and checks the files, and keeps what it has read for the day it leads. After an error the
// former configuration stays. It waits while a term begins.
func (r *Ruler) ApplyConfig(c *config.Config, externalURL *url.URL) error {
	p, err := newPlan(c, externalURL, r.opts.Parser, r.logger)
	if err != nil {
		return err
	}
	if err := checkNotifier(c); err != nil {
		return fmt.Errorf("notifier: %w", err)
	}
	r.applyMu.Lock()
	defer r.applyMu.Unlock()
	if t := r.current.Load(); t != nil {
		if err := t.apply(p); err != nil {
			return errors.Join(err, r.found.applyConfig(r.plan.conf)) // the notifier wants to be told again what there is
		}
	}
	// After the notifier: the former one would take away what is found, and static Alertmanagers are not found again.
	if err := r.found.applyConfig(c); err != nil {
		return fmt.Errorf("alertmanager discovery: %w", err)
	}
	if r.plan == nil {
		close(r.planned)
	}
	r.plan = p
	return nil
}

// lead evaluates rules for one term.
func (r *Ruler) lead(ctx context.Context) {
	r.termMu.Lock()
	defer r.termMu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.aborted, cancel)()
	evaluating, end := context.WithCancel(ctx)
	defer end()
	defer context.AfterFunc(r.stopping, end)()
	select {
	case <-r.planned:
	case <-evaluating.Done():
	}
	for evaluating.Err() == nil {
		if t := r.beginTerm(ctx); t != nil {
			<-evaluating.Done()
			r.current.Store(nil)
			t.end()
			return
		}
		cluster.Sleep(evaluating, beginAgain)
	}
}

// beginTerm returns nil when it did not succeed.
func (r *Ruler) beginTerm(ctx context.Context) *term {
	r.applyMu.Lock()
	defer r.applyMu.Unlock()
	t, err := r.newTerm(ctx, r.plan)
	if err != nil {
		r.metrics.failures.Inc()
		r.logger.Error("Rules are not evaluated, trying again", "err", err)
		return nil
	}
	r.current.Store(t)
	return t
}

// confirm returns nil when this node leads, and tries for as long as ctx lasts.
func (r *Ruler) confirm(ctx context.Context) error {
	for {
		err := r.opts.Cluster.ConfirmLeader(ctx)
		if err == nil {
			return nil
		}
		if cluster.Sleep(ctx, confirmAgain); ctx.Err() != nil {
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
	}
}

// Stop ends evaluation for good, when the rules under way are done. If this node leads, it sends the alerts that are
// queued when Drain says so, for at most 10 s: call it before the leadership is handed over, for only a leader sends. When
// ctx ends, it cuts both short.
func (r *Ruler) Stop(ctx context.Context) {
	defer context.AfterFunc(ctx, r.abort)()
	r.stop()
	r.termMu.Lock()
	defer r.termMu.Unlock()
	r.found.cancel()
	r.found.wg.Wait()
}

// Evaluates is nil when the rules are evaluated on this node, confirmed by a majority after the call. Bounded by ctx.
func (r *Ruler) Evaluates(ctx context.Context) error {
	if r.current.Load() == nil {
		return errors.New("rules are not evaluated on this node")
	}
	if err := r.opts.Cluster.ConfirmLeader(ctx); err != nil {
		return err
	}
	if r.current.Load() == nil {
		return errors.New("rules are not evaluated on this node any more")
	}
	return nil
}

// RuleGroups are the groups that this node evaluates.
func (r *Ruler) RuleGroups() []*rules.Group {
	return ofTerm(r, func(t *term) []*rules.Group { return t.rules.RuleGroups() })
}

// AlertingRules are those of the groups that this node evaluates.
func (r *Ruler) AlertingRules() []*rules.AlertingRule {
	return ofTerm(r, func(t *term) []*rules.AlertingRule { return t.rules.AlertingRules() })
}

// Alertmanagers are those that this node notifies.
func (r *Ruler) Alertmanagers() []*url.URL {
	return ofTerm(r, func(t *term) []*url.URL { return t.notify.manager.Alertmanagers() })
}

// DroppedAlertmanagers were discovered and dropped by relabelling.
func (r *Ruler) DroppedAlertmanagers() []*url.URL {
	return ofTerm(r, func(t *term) []*url.URL { return t.notify.manager.DroppedAlertmanagers() })
}

// ofTerm returns what a term has, nil while this node does not evaluate.
func ofTerm[T any](r *Ruler, of func(*term) []T) []T {
	if t := r.current.Load(); t != nil {
		return of(t)
	}
	return nil
}

type rulerMetrics struct {
	unconfirmed prometheus.Counter
	late        prometheus.Counter
	restored    prometheus.Counter
	failures    prometheus.Counter
	// term has the metrics of managers that live for one term. On the nodes that do not lead they are absent: the time of
	// the last evaluation, say, must not look as if it had stood still.
	term *libmetrics.Collector
}

func newRulerMetrics(reg prometheus.Registerer, evaluates func() bool) *rulerMetrics {
	term := &libmetrics.Collector{}
	reg.MustRegister(term)
	f := promauto.With(reg)
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_rules_evaluating",
		Help: "1 on the node that evaluates rules and notifies Alertmanagers.",
	}, func() float64 {
		if evaluates() {
			return 1
		}
		return 0
	})
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	return &rulerMetrics{
		term:        term,
		unconfirmed: counter("deucalion_rules_unconfirmed_evaluations_total", "Evaluations of rule groups left out because no majority confirmed the leadership of this node."),
		late:        counter("deucalion_rules_late_evaluations_total", "Evaluations of rule groups that a change of leader had delayed and that this node has made up for."),
		restored:    counter("deucalion_rules_restored_alerts_total", "Alerts that this node took over from the leader before it."),
		failures:    counter("deucalion_rules_takeover_failures_total", "Rules whose state could not be taken over from the leader before, and terms without rules for another error."),
	}
}
