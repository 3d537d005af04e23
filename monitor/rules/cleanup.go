// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"maps"
	"math"
	"time"

	"github.com/prometheus/prometheus/model/timestamp"
	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

// removal records when the cleanup first noticed that a group is gone, and the group's last slot.
type removal struct{ noticed, slot time.Time }

// runCleanup periodically deletes the replicated state of rules that are no longer configured. The
// reload that removed them may have happened under another leader.
func (t *term) runCleanup(ctx context.Context) {
	removedAt := map[string]removal{}
	for {
		timeutil.Sleep(ctx, t.config.Load().interval)
		if ctx.Err() != nil {
			return
		}
		if err := t.cleanUp(ctx, removedAt, time.Now()); err != nil && ctx.Err() == nil {
			t.logger.Warn("Cannot delete the state of removed rules, will retry", "err", err)
		}
	}
}

// cleanUp runs one round of cleanup. removedAt records when each removed group was first noticed.
// As in Prometheus, the series of a removed group are marked stale after two intervals, which gives
// a renamed group time to take them over.
func (t *term) cleanUp(ctx context.Context, removedAt map[string]removal, now time.Time) error {
	majority, positions := t.hasMajorityRules(), t.positions()
	if !majority { // Rules that this node lacks may be in the rule files of the other nodes.
		maps.DeleteFunc(positions, func(_ string, p position) bool { return !p.Stored })
		if len(positions) == 0 {
			return nil
		}
	}
	groups, alerts := t.stateIDs()
	// A stored group that this node cannot load is not removed, and the next leader needs its state.
	for _, s := range t.sources.Load().stored {
		if key := rules.GroupKey(s.Namespace, s.Name); s.Error != "" && !groups[key] {
			delete(positions, key)
		}
	}
	var changes kv.Changes
	deletedGroups := map[string]bool{}
	for key, p := range positions {
		if groups[key] {
			delete(removedAt, key)
			continue
		}
		// A group can come back and go again between two rounds. Markers with the time of its first
		// removal would be rejected as out of order.
		if r, seen := removedAt[key]; !seen || !r.slot.Equal(p.Slot) {
			removedAt[key] = removal{noticed: now, slot: p.Slot}
		}
		noticed := removedAt[key].noticed
		if now.Sub(noticed) < 2*p.Interval {
			continue
		}
		if err := t.markGroupStale(ctx, ownerName(key), noticed); err != nil {
			return err
		}
		groupPositions.Delete(&changes, key)
		deletedGroups[key] = true
	}
	for _, id := range storedAlerts.IDs(t.ruler.opts.State) {
		group, _ := splitAlertsID(id)
		if deletedGroups[group] || groups[group] && !alerts[id] && (majority || positions[group].Stored) {
			storedAlerts.Delete(&changes, id)
		}
	}
	if err := t.put(ctx, changes); err != nil {
		return err
	}
	// A group of the same name may be created and deleted again.
	maps.DeleteFunc(removedAt, func(key string, _ removal) bool { return deletedGroups[key] })
	return nil
}

// stateIDs returns the state keys of the term's groups and the alertsIDs of their rules.
func (t *term) stateIDs() (groups, alerts map[string]bool) {
	groups, alerts = map[string]bool{}, map[string]bool{}
	for _, g := range t.rules.RuleGroups() {
		key := t.stateKey(groupKey(g))
		groups[key] = true
		for _, id := range ruleIDs(g) {
			alerts[alertsID(key, id)] = true
		}
	}
	return groups, alerts
}

// markGroupStale writes stale markers for all series that the named group owns.
func (t *term) markGroupStale(ctx context.Context, name string, at time.Time) error {
	app := t.fencedAppender(ctx, appender.Params{Claim: entry.WriteOptions{Owner: name}})
	for _, ls := range t.ruler.opts.State.Owned(name, math.MaxInt64) {
		markStale(app, ls, timestamp.FromTime(at))
	}
	return app.Commit()
}
