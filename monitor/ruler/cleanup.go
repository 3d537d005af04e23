// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"context"
	"maps"
	"math"
	"time"

	"github.com/prometheus/prometheus/model/timestamp"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/kv"
)

// runCleanup periodically deletes the replicated state of rules that are no longer configured. The
// reload that removed them may have happened under another leader.
func (t *term) runCleanup(ctx context.Context) {
	removedAt := map[string]time.Time{}
	for {
		cluster.Sleep(ctx, t.config.Load().interval)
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
func (t *term) cleanUp(ctx context.Context, removedAt map[string]time.Time, now time.Time) error {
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
		if _, seen := removedAt[key]; !seen {
			removedAt[key] = now
		}
		if now.Sub(removedAt[key]) < 2*p.Interval {
			continue
		}
		if err := t.markGroupStale(ctx, ownerName(key), removedAt[key]); err != nil {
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
	maps.DeleteFunc(removedAt, func(key string, _ time.Time) bool { return deletedGroups[key] })
	return nil
}

// stateIDs returns the keys of the term's groups and the alertsIDs of their rules.
func (t *term) stateIDs() (groups, alerts map[string]bool) {
	t.updating <- struct{}{}
	defer func() { <-t.updating }()
	groups, alerts = map[string]bool{}, map[string]bool{}
	for _, g := range t.rules.RuleGroups() {
		groups[groupKey(g)] = true
		for _, id := range ruleIDs(g) {
			alerts[alertsID(groupKey(g), id)] = true
		}
	}
	return groups, alerts
}

// markGroupStale writes stale markers for all series that the named group owns.
func (t *term) markGroupStale(ctx context.Context, name string, at time.Time) error {
	app := t.fencedAppender(ctx, entry.WriteOptions{Owner: name})
	for _, ls := range t.ruler.opts.State.Owned(name, math.MaxInt64) {
		// Rejected if the series has another writer by now.
		_, _ = app.Append(0, ls, 0, timestamp.FromTime(at), math.Float64frombits(value.StaleNaN), nil, nil, storage.AppendV2Options{})
	}
	return app.Commit()
}
