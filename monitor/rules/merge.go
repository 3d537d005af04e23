// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"errors"
	"slices"
	"time"

	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

// MergeStates merges the rule states of nodes that have evaluated rules independently. Each node may
// have seen other targets, so an alert is active if it is active in any state, and its earliest
// start wins. A state has no say in a group that it stopped evaluating long before another state.
//
// A nil value in the result is a deletion. On error, the result lacks only the undecodable values.
func MergeStates(states ...map[string][]byte) (map[string][]byte, error) {
	merged, latest := map[string][]byte{}, map[string]position{}
	var errs []error
	for _, state := range states {
		for _, p := range groupPositions.List(kv.Snapshot(state)) {
			errs = append(errs, p.Err)
			if p.Value.Slot.After(latest[p.ID].Slot) {
				key := groupPositions.Key(p.ID).Name()
				latest[p.ID], merged[key] = p.Value, state[key]
			}
		}
	}
	alerts := map[string][]alertVersion{} // By alertsID.
	for _, state := range states {
		for _, item := range storedAlerts.List(kv.Snapshot(state)) {
			group, _ := splitAlertsID(item.ID)
			p, _, _ := groupPositions.Get(kv.Snapshot(state), group) // The error is already in errs.
			if len(item.Value) == 0 {
				continue
			}
			decoded, err := decodeAlerts(item.Value)
			errs = append(errs, err)
			merged[storedAlerts.Key(item.ID).Name()] = nil
			if latest[group].Slot.Sub(p.Slot) > p.Interval+failoverTime {
				continue
			}
			for _, a := range decoded {
				alerts[item.ID] = append(alerts[item.ID], alertVersion{a, p.Slot})
			}
		}
	}
	for id, versions := range alerts {
		merged[storedAlerts.Key(id).Name()] = mergeAlerts(versions)
	}
	return merged, errors.Join(errs...)
}

// alertVersion is an alert as one node has last evaluated it.
type alertVersion struct {
	*rules.Alert
	evaluatedAt time.Time
}

// mergeAlerts encodes the winning version of each alert of a rule. A version from before the alert
// was resolved is obsolete.
func mergeAlerts(versions []alertVersion) []byte {
	resolvedAt := map[uint64]time.Time{}
	for _, a := range versions {
		if a.ResolvedAt.After(resolvedAt[a.Labels.Hash()]) {
			resolvedAt[a.Labels.Hash()] = a.ResolvedAt
		}
	}
	slices.SortStableFunc(versions, func(a, b alertVersion) int { return compareAlerts(a.Alert, b.Alert) })
	return encodeAlerts(func(add func(*rules.Alert)) {
		seen := map[uint64]bool{}
		for _, a := range versions {
			id := a.Labels.Hash()
			if !seen[id] && !a.evaluatedAt.Before(resolvedAt[id]) {
				seen[id] = true
				add(a.Alert)
			}
		}
	}, nil)
}

// compareAlerts orders the versions of an alert: firing, pending and resolved, each by their start.
func compareAlerts(a, b *rules.Alert) int {
	if a.State != b.State {
		return int(b.State - a.State)
	}
	return a.ActiveAt.Compare(b.ActiveAt)
}
