// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rulestore

import (
	"net/url"
	"time"

	"github.com/prometheus/prometheus/rules"
)

// Evaluation is what a node evaluates during one leadership term. Its lists stay complete after the
// term has ended, so a request that has begun in the term never finds them empty.
type Evaluation interface {
	RuleGroups() []*rules.Group
	AlertingRules() []*rules.AlertingRule
	Alertmanagers() []*url.URL
	DroppedAlertmanagers() []*url.URL
	// DiscoveryErrors returns why configured Alertmanagers may be missing, without secrets.
	DiscoveryErrors() []string
	// Deliveries returns the latest delivery to each of Alertmanagers.
	Deliveries() []Delivery
	// StoredGroups returns the stored groups, including those that cannot be loaded.
	StoredGroups() []Status
	// AwaitingEvaluation returns the number of groups that were evaluated before the term, but not in
	// it. The health of their rules is unknown.
	AwaitingEvaluation() int
	// HeldRules returns the rules that were paused in their latest evaluation.
	HeldRules() map[HeldRule]Hold
}

// Delivery is the result of the latest attempt to send alerts to an Alertmanager, through any node.
type Delivery struct {
	URL *url.URL
	At  time.Time // Zero if no alerts have been sent in this term.
	Err error
}
