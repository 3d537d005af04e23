// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"errors"
	"net/url"

	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

// Evaluation returns the lists of the current term. It fails unless this node evaluates rules and a
// quorum confirms its leadership after the start of the call. It gives up when ctx is done.
func (r *Ruler) Evaluation(ctx context.Context) (rulestore.Evaluation, error) {
	if r.current.Load() == nil {
		return nil, errors.New("rules are not evaluated on this node")
	}
	if err := r.cluster.ConfirmLeader(ctx); err != nil {
		return nil, err
	}
	t := r.current.Load()
	if t == nil {
		return nil, errors.New("rules are no longer evaluated on this node")
	}
	return termLists{t}, nil
}

// termLists implements rulestore.Evaluation.
type termLists struct{ t *term }

func (l termLists) RuleGroups() []*rules.Group { return l.t.rules.RuleGroups() }

func (l termLists) AlertingRules() []*rules.AlertingRule { return l.t.rules.AlertingRules() }

func (l termLists) Alertmanagers() []*url.URL {
	return withoutRelayScheme(l.t.notifier.manager.Alertmanagers())
}

func (l termLists) Deliveries() (deliveries []rulestore.Delivery) {
	queues := l.t.notifier.manager.Alertmanagers()
	for _, queue := range queues {
		last := l.t.notifier.relay.lastRoute(queue.String())
		deliveries = append(deliveries, rulestore.Delivery{At: last.at, Err: last.err})
	}
	for i, u := range withoutRelayScheme(queues) {
		deliveries[i].URL = u
	}
	return deliveries
}

func (l termLists) DroppedAlertmanagers() []*url.URL {
	return l.t.notifier.manager.DroppedAlertmanagers()
}

func (l termLists) DiscoveryErrors() []string {
	return l.t.notifier.discovery.problems(len(l.Alertmanagers()) > 0)
}

func (l termLists) StoredGroups() []rulestore.Status { return l.t.sources.Load().stored }

func (l termLists) HeldRules() map[rulestore.HeldRule]rulestore.Hold { return l.t.listPaused() }

func (l termLists) AwaitingEvaluation() (n int) {
	for _, g := range l.RuleGroups() {
		if l.t.resumed[groupKey(g)] && g.GetLastEvaluation().IsZero() {
			n++
		}
	}
	return n
}
