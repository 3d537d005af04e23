// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

// The ruler's keys in the replicated key-value store.
var (
	// groupPositions holds the position of each group, by its state key. See identity.go.
	groupPositions = kv.BindJSONMap[position](kv.RuleGroups)
	// storedAlerts holds the result of encodeAlerts for each rule that has alerts, by alertsID.
	storedAlerts = kv.RuleAlerts
)

// ownerName returns the name under which the group with the given state key owns the series that its
// rules have recorded. See entry.WriteOptions.
func ownerName(key string) string { return groupPositions.Key(key).Name() }

// State is the part of *fsm.FSM that a Ruler uses to continue where the previous leader stopped.
type State interface {
	// Value returns the value of a key in the replicated key-value store, or nil.
	Value(key string) []byte
	// Values returns the values of all keys with the given prefix.
	Values(prefix string) map[string][]byte
	// Owned returns the series of owner whose newest sample is older than before, in milliseconds.
	Owned(owner string, before int64) []labels.Labels
}

// groupKey identifies a group in the rule manager of this node.
func groupKey(g *rules.Group) string { return rules.GroupKey(g.File(), g.Name()) }

// position records how far the evaluation of a group has progressed.
type position struct {
	Slot     time.Time     `json:"slot"` // Slot of the latest evaluation that has started.
	Interval time.Duration `json:"interval"`
	Stored   bool          `json:"stored,omitempty"` // See groupState.stored.
}

// alertsID returns the ID under which the alerts of a rule are stored in storedAlerts.
func alertsID(group, rule string) string { return group + "\x00" + rule }

// splitAlertsID is the inverse of alertsID.
func splitAlertsID(id string) (group, rule string) {
	group, rule, _ = strings.Cut(id, "\x00")
	return group, rule
}

// ruleIDs returns an ID for each rule of g. Like rules.Group.CopyState, it identifies rules by name
// and labels, and distinguishes duplicates by their order.
func ruleIDs(g *rules.Group) []string {
	var ids []string
	seen := map[string]int{}
	for _, rule := range g.Rules() {
		id := rule.Name() + rule.Labels().String()
		ids = append(ids, fmt.Sprintf("%s#%d", id, seen[id]))
		seen[id]++
	}
	return ids
}

// put commits changes to the key-value store, unless this term is over.
func (t *term) put(ctx context.Context, changes kv.Changes) error {
	values, err := changes.Encoded()
	if err != nil {
		return err
	}
	return t.fencedAppender(ctx, appender.Params{Claim: entry.WriteOptions{Values: values}}).Commit()
}
