// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package deny

import (
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage/selectorset"
)

// State is this node's copy of the key-value store.
type State interface {
	kv.Reader
	kv.Watcher
}

// List follows the stored rules, and exports their metrics. It has no goroutine, so a rule is in
// force as soon as the node has applied its log entry. Safe for concurrent use.
type List struct {
	state  State
	logger *slog.Logger

	mu      sync.Mutex // Serializes the updates of current.
	current atomic.Pointer[Set]
}

// NewList returns the list of the rules in state.
func NewList(state State, logger *slog.Logger) *List {
	l := &List{state: state, logger: logger}
	l.current.Store(l.load(&Set{}))
	return l
}

// Current returns the rules in force.
func (l *List) Current() *Set {
	s := l.current.Load()
	if s.isCurrent() {
		return s
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s = l.current.Load()
	if !s.isCurrent() {
		s = l.load(s)
		l.current.Store(s)
	}
	return s
}

// load returns the successor of a set. Rules that stay keep their compiled form and their count.
func (l *List) load(previous *Set) *Set {
	s := &Set{Generation: previous.Generation + 1, changed: l.state.Changed(Stored.Prefix())}
	now := time.Now()
	for _, item := range Stored.List(l.state) {
		expires := item.Value.Expires
		if item.Err == nil && !now.Before(expires) {
			if expires.After(s.from) {
				s.from = expires
			}
			continue
		}
		a, err := activate(item, previous)
		if err != nil {
			l.logger.Error("Ignoring an invalid deny rule", "id", item.ID, "err", err)
			continue
		}
		s.Rules = append(s.Rules, a)
		if s.until.IsZero() || expires.Before(s.until) {
			s.until = expires
		}
	}
	slices.SortStableFunc(s.Rules, func(a, b *Active) int { return a.Added.Compare(b.Added) })
	var selectors [][]*labels.Matcher
	for _, a := range s.Rules {
		if a.Selector != "" {
			s.ForSamples, selectors = append(s.ForSamples, a), append(selectors, a.compiled.Matchers)
		}
	}
	s.selectors = selectorset.New(selectors)
	return s
}

func activate(item kv.Item[Rule], previous *Set) (*Active, error) {
	if item.Err != nil {
		return nil, item.Err
	}
	i := slices.IndexFunc(previous.Rules, func(a *Active) bool { return a.ID == item.ID })
	if i >= 0 {
		return previous.Rules[i], nil
	}
	compiled, err := item.Value.Compile()
	return &Active{Rule: item.Value, compiled: compiled}, err
}

var (
	deniedSamples = prometheus.NewDesc("deucalion_denied_samples_total",
		"Samples that this node has dropped because of a deny rule, by the ID of the rule.", []string{"rule"}, nil)
	deniedQueries = prometheus.NewDesc("deucalion_denied_queries_total",
		"Queries that this node has refused because of a deny rule, by the ID of the rule.", []string{"rule"}, nil)
)

// Describe implements prometheus.Collector.
func (*List) Describe(ch chan<- *prometheus.Desc) {
	ch <- deniedSamples
	ch <- deniedQueries
}

// Collect implements prometheus.Collector. The series of a rule ends with the rule.
func (l *List) Collect(ch chan<- prometheus.Metric) {
	for _, a := range l.Current().Rules {
		desc := deniedQueries
		if a.Selector != "" {
			desc = deniedSamples
		}
		ch <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(a.Denied()), a.ID)
	}
}
