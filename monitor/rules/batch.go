// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"bytes"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

// A commit takes about two disk syncs, so the rules of a group share commits. Their results collect
// in a batch, which is committed after the last rule, after maxCommitDelay, and before a rule writes
// one of its series or needs more of one than pending.go provides. A rule therefore sees the same data
// as if each had committed alone.

const (
	// maxCommitDelay limits how long the samples and alerts of a rule wait for later rules.
	maxCommitDelay = 250 * time.Millisecond
	// maxSharedSamples limits the results of several rules in one batch. Larger results are worth a
	// commit of their own.
	maxSharedSamples = 8 << 10
	// maxSharedStateBytes limits the alert state of several rules in one batch, which must fit into
	// one log entry.
	maxSharedStateBytes = 256 << 10
)

// resultBatch holds the uncommitted results of consecutive rules.
type resultBatch struct {
	appender   storage.AppenderV2
	series     seriesIndex
	values     map[string][]byte // Committed by appender.
	stateBytes int
	samples    int
	pending    promql.Vector // The accepted float samples, up to maxPendingSamples.
	sends      []func()      // Each function sends the alerts of one rule.
	timer      *time.Timer
}

// committer commits the results of one evaluation of a group.
type committer struct {
	term  *term
	state *groupState
	slot  time.Time
	// previous has the timestamp of each rule before this evaluation, if there are inherited series.
	previous []time.Time

	// mu protects the fields below. It is held during a commit, and while a rule appends.
	mu       channelMutex
	batch    *resultBatch     // Nil if there is nothing to commit.
	appended int              // The number of rules that have appended their results.
	failed   map[string]error // The errors of commits, by the names of the rules that lost samples.
	withheld seriesIndex      // The undecided series, which must not get stale markers.
}

func (t *term) newCommitter(s *groupState, slot time.Time) *committer {
	return &committer{term: t, state: s, slot: slot, mu: make(channelMutex, 1), failed: map[string]error{}, withheld: seriesIndex{}}
}

// newAppender returns an appender that records the group as the owner of its series. Its commit
// also writes the returned values, which include the group's position if that has changed.
func (c *committer) newAppender() (storage.AppenderV2, map[string][]byte) {
	key := c.state.key
	var changes kv.Changes
	groupPositions.Set(&changes, key, position{Slot: c.slot, Interval: c.state.group.Interval(), Stored: c.state.stored.Load()})
	changes.DropUnchanged(c.term.ruler.opts.State)
	encoded, _ := changes.Encoded() // Encoding a position cannot fail.
	values := map[string][]byte{}
	maps.Copy(values, encoded)
	return c.term.fencedAppender(c.term.ctx, appender.Params{
		Claim:    entry.WriteOptions{Owner: ownerName(key), Values: values},
		Interval: c.state.group.Interval(), QueryOffset: c.state.group.QueryOffset(),
		Round: entry.Writer{Among: &c.state.turn.round.writers, Deadline: c.state.turn.deadline},
	}), values
}

// batchLocked returns the current batch, and starts one if there is none.
func (c *committer) batchLocked() *resultBatch {
	if c.batch == nil {
		b := &resultBatch{series: seriesIndex{}}
		b.appender, b.values = c.newAppender()
		b.timer = time.AfterFunc(maxCommitDelay, func() { c.commitOverdue(b) })
		c.batch = b
	}
	return c.batch
}

// storeAlertsLocked adds the alerts of a rule to the batch, if they have changed.
func (c *committer) storeAlertsLocked(rule alertingRule) {
	key := storedAlerts.Key(rule.alertsID).Name()
	if b := c.batch; b != nil { // An earlier rule with the same expression may have added the key.
		b.stateBytes -= len(b.values[key])
		delete(b.values, key)
	}
	old := c.term.ruler.opts.State.Value(key)
	value := encodeAlerts(rule.ForEachActiveAlert, old)
	// An island keeps its own copy, because a leader may change the replicated one before the merge.
	if bytes.Equal(old, value) && !c.term.IslandMode {
		return
	}
	if c.batch != nil && c.batch.stateBytes+len(value) > maxSharedStateBytes {
		c.commitLocked()
	}
	b := c.batchLocked()
	b.values[key] = value
	b.stateBytes += len(value)
}

// skip accounts for rules that will not run. It stores their alerts, because the group's position
// advances, and a later term would not adjust them for an earlier outage again.
func (c *committer) skip(skipped map[rules.Rule]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.appended += len(skipped)
	for _, sameExpr := range c.state.alerts {
		for _, rule := range sameExpr {
			if skipped[rule.AlertingRule] {
				c.storeAlertsLocked(rule)
			}
		}
	}
}

// commitOverdue commits b, unless it has been committed already.
func (c *committer) commitOverdue(b *resultBatch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.batch == b {
		c.commitLocked()
	}
}

// inputsOf provides the results and stale markers of earlier rules if the query may read them. It
// either commits them, or returns them for withPending.
func (c *committer) inputsOf(query string, at time.Time) (pending promql.Vector) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.batch == nil && len(c.state.inherited) == 0 {
		return nil
	}
	selectors, isRule := c.state.selectors[query]
	if !isRule {
		if expr, err := c.term.Parse(query); err == nil { // The engine reports the error.
			selectors = selectorsOf(expr)
		}
	}
	for _, selector := range selectors {
		c.markInheritedLocked(selector)
	}
	b := c.batch
	if b == nil || !slices.ContainsFunc(selectors, b.series.matches) {
		return nil
	}
	if c.state.readsOnlyNewest[query] && len(b.pending) == b.samples && at.UnixMilli() == c.sampleTime() {
		return b.pending
	}
	c.commitLocked()
	return nil
}

// commitLocked commits the current batch, if any, and then sends its alerts. See term.send.
func (c *committer) commitLocked() {
	b, g := c.batch, c.state.group
	if b == nil {
		return
	}
	c.batch = nil
	b.timer.Stop()
	if err := c.commitAppender(b.appender); err != nil {
		g.Logger().Warn("Rule sample appending failed", "err", err)
		for _, series := range b.series {
			for _, ls := range series {
				c.failed[ruleOf(ls)] = err
			}
		}
	}
	for _, send := range b.sends {
		send()
	}
}

func (c *committer) commitAppender(app storage.AppenderV2) error {
	defer c.state.recordWait(c.state.group, time.Now())
	c.state.turn.yield()
	c.state.turn.committing.Store(true)
	defer c.state.turn.committing.Store(false)
	err := app.Commit()
	if !committed(err) {
		c.state.inheritedLoaded = false // Stale markers may have been lost.
	}
	return err
}

// close commits the remaining results, and reports each failed commit on its rules as Prometheus
// would have. Prometheus does not repeat the stale markers of such a commit, but term.finish does.
func (c *committer) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.commitLocked()
	for _, rule := range c.state.group.Rules() {
		if err := c.failed[rule.Name()]; err != nil {
			rule.SetHealth(rules.HealthBad)
			rule.SetLastError(err)
			c.term.groupMetrics.EvalFailures.WithLabelValues(groupKey(c.state.group)).Inc()
		}
	}
}
