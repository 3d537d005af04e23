// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"cmp"
	"context"
	"errors"
	"math"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

// AppenderV2 implements storage.AppendableV2 for the rule manager, which opens one appender for each
// rule.
func (t *term) AppenderV2(ctx context.Context) storage.AppenderV2 {
	e, ok := ctx.Value(evaluationKey{}).(*evaluation)
	if !ok { // A group that was removed by a reload is writing its stale markers.
		// They are rejected if it had another state key, and cleanUp writes them instead.
		origin, _ := ctx.Value(promql.QueryOrigin{}).(map[string]any)
		group, _ := origin["ruleGroup"].(map[string]string)
		app := t.fencedAppender(ctx, appender.Params{Claim: entry.WriteOptions{Owner: ownerName(rules.GroupKey(group["file"], group["name"]))}})
		if !t.hasMajorityRules() {
			return discardingAppender{app} // cleanUp writes the markers when it is safe.
		}
		return app
	}
	pending, _ := e.notifications.LoadAndDelete(ctx)
	n, _ := pending.(notification) // Recording rules have no notification.
	e.lockResults()
	for _, rule := range n.rules {
		e.results.storeAlertsLocked(rule)
	}
	return &ruleAppender{evaluation: e, send: n.send}
}

// makeRoom commits the current batch if a result with that many samples would not fit into it.
func (e *evaluation) makeRoom(samples int) {
	e.lockResults()
	defer e.results.mu.Unlock()
	if b := e.results.batch; b != nil && b.samples+samples > maxSharedSamples {
		e.endRuleBeforeCommit()
		e.results.commitLocked()
	}
}

// lockResults locks the committer on behalf of a rule whose query has finished.
func (e *evaluation) lockResults() {
	if committing := len(e.results.mu) > 0; committing {
		e.endRuleBeforeCommit()
	}
	e.results.mu.Lock()
}

// fencedAppender returns an appender whose commit is rejected once this term is over.
func (t *term) fencedAppender(ctx context.Context, p appender.Params) storage.AppenderV2 {
	p.Claim.Term = t.Number
	return cmp.Or(t.Appendable, t.ruler.opts.Appendable).AppenderV2(appender.WithParams(ctx, p))
}

// markStale appends a stale marker. It is rejected if the series has another writer by now.
func markStale(app storage.AppenderV2, ls labels.Labels, at int64) {
	_, _ = app.Append(0, ls, 0, at, math.Float64frombits(value.StaleNaN), nil, nil, storage.AppendV2Options{})
}

// discardingAppender rolls back instead of committing.
type discardingAppender struct{ storage.AppenderV2 }

func (a discardingAppender) Commit() error { return a.Rollback() }

// ruleAppender adds the results of one rule to the batch of its evaluation. It holds the lock of the
// committer until Commit.
type ruleAppender struct {
	evaluation *evaluation
	send       func() // Nil if there is nothing to send.
	// rejected is set if a sample may have hit the series limit. An appender reports that only once,
	// so the next rule needs a new batch.
	rejected bool
}

// Append implements storage.AppenderV2.
func (a *ruleAppender) Append(ref storage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (storage.SeriesRef, error) {
	c := a.evaluation.results
	if value.IsStaleNaN(v) && c.withheld.has(ls) {
		return ref, nil
	}
	for !c.batchLocked().series.add(ls) {
		// An earlier rule has written the series, and appenders detect conflicts only with stored samples.
		a.evaluation.endRuleBeforeCommit()
		c.commitLocked()
	}
	c.batch.samples++
	c.state.inherited.remove(ls)
	ref, err := c.batch.appender.Append(ref, ls, st, t, v, h, fh, o)
	a.rejected = a.rejected || !committed(err)
	// Only the state machine knows whether it accepts a stale marker.
	if err == nil && h == nil && fh == nil && !value.IsStaleNaN(v) && c.batch.samples <= maxPendingSamples {
		c.batch.pending = append(c.batch.pending, promql.Sample{Metric: ls.WithoutEmpty(), T: t, F: v})
	}
	return ref, err
}

// Commit implements storage.AppenderTransaction. Errors are reported by committer.close.
func (a *ruleAppender) Commit() error {
	c := a.evaluation.results
	defer c.mu.Unlock()
	a.evaluation.endRuleBeforeCommit()
	if a.send != nil {
		b := c.batchLocked()
		b.sends = append(b.sends, a.send)
	}
	// The last rule commits, so that the duration that Prometheus reports for the group includes it.
	if c.appended++; a.rejected || c.appended == len(c.state.group.Rules()) {
		c.commitLocked()
	}
	return nil
}

// Rollback implements storage.AppenderTransaction. The rule manager never calls it.
func (a *ruleAppender) Rollback() error {
	a.evaluation.results.mu.Unlock()
	return errors.ErrUnsupported
}
