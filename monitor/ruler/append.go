// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"context"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/kv"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

// AppenderV2 implements storage.AppendableV2 for the rule manager. Each commit records the group as
// the owner of its series. The same log entry updates the group's position and the rule's alerts,
// if they have changed.
func (t *term) AppenderV2(ctx context.Context) storage.AppenderV2 {
	e, ok := ctx.Value(evaluationKey{}).(*evaluation)
	if !ok { // A group that was removed by a reload is writing its stale markers.
		origin, _ := ctx.Value(promql.QueryOrigin{}).(map[string]any)
		group, _ := origin["ruleGroup"].(map[string]string)
		app := t.fencedAppender(ctx, entry.WriteOptions{Owner: ownerName(rules.GroupKey(group["file"], group["name"]))})
		if !t.hasMajorityRules() {
			return discardingAppender{app} // cleanUp writes the markers when it is safe.
		}
		return app
	}
	pending, _ := e.notifications.LoadAndDelete(ctx)
	n, _ := pending.(notification) // Recording rules have no notification.
	group, state := e.state.group, t.ruler.opts.State
	key := groupKey(group)
	var changes kv.Changes
	groupPositions.Set(&changes, key, position{Slot: e.slot, Interval: group.Interval(), Stored: e.state.stored.Load()})
	for _, rule := range n.rules {
		old, _, _ := storedAlerts.Get(state, rule.alertsID)
		storedAlerts.Set(&changes, rule.alertsID, encodeAlerts(rule.AlertingRule, old))
	}
	changes.DropUnchanged(state)
	values, _ := changes.Encoded() // Encoding a position cannot fail.
	return ruleAppender{t.fencedAppender(ctx, entry.WriteOptions{Owner: ownerName(key), Values: values}), t, e, n.send}
}

// fencedAppender returns an appender whose commit is rejected once this term is over.
func (t *term) fencedAppender(ctx context.Context, c entry.WriteOptions) storage.AppenderV2 {
	c.Term = cluster.TermOf(t.ctx)
	return t.ruler.opts.Appendable.AppenderV2(appender.WithClaim(ctx, c))
}

// discardingAppender rolls back instead of committing.
type discardingAppender struct{ storage.AppenderV2 }

func (a discardingAppender) Commit() error { return a.Rollback() }

// ruleAppender sends a rule's alerts after it has committed the rule's samples.
type ruleAppender struct {
	storage.AppenderV2
	term       *term
	evaluation *evaluation
	send       func() // Nil if there is nothing to send.
}

// Commit implements storage.AppenderTransaction. It first ends the crash-loop tracking, because the
// rule can no longer crash this node. Commits are slow while nodes are crashing, so a rule that is
// only waiting for the Raft log would be blamed wrongly.
func (a ruleAppender) Commit() error {
	if !a.term.ruler.opts.ConcurrentEvals {
		a.evaluation.endRules()
	}
	if a.send != nil {
		defer a.send()
	}
	state := a.evaluation.state
	defer state.recordWait(state.group, time.Now())
	return a.AppenderV2.Commit()
}
