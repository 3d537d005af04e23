// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// stableObservations is the number of consecutive observations after which a difference is logged.
// Every node differs briefly while a change is being replicated.
const stableObservations = 3

// DifferenceLog logs each difference once, and once more when it is resolved. It is not safe for concurrent
// use.
type DifferenceLog struct {
	logger *slog.Logger
	nodes  map[string]logState
}

type logState struct {
	seen   []protocol.SettingDifference // Differences at the previous observation.
	count  int                          // Number of consecutive observations equal to seen.
	logged []protocol.SettingDifference
}

// newDifferenceLog returns a DifferenceLog that writes to logger.
func newDifferenceLog(logger *slog.Logger) *DifferenceLog {
	return &DifferenceLog{logger: logger, nodes: make(map[string]logState)}
}

// Observe records a node's current differences, and logs them once they are stable.
func (l *DifferenceLog) Observe(node string, now []protocol.SettingDifference) {
	state := l.nodes[node]
	if !slices.EqualFunc(now, state.seen, sameDifference) {
		state.seen, state.count = now, 0
	}
	if state.count++; state.count == stableObservations {
		for _, d := range now {
			isSame := func(logged protocol.SettingDifference) bool { return sameDifference(d, logged) }
			switch {
			case slices.ContainsFunc(state.logged, isSame):
			case len(d.InheritedFrom) > 0:
				l.logger.Warn("A new node's setting differs from the cluster-wide value and has no effect while a voter that has that value remains. Configure all nodes alike before removing those voters",
					"id", node, "setting", d.Setting, "value", d.Value, "in_effect", d.InEffect, "inherited_from", strings.Join(d.InheritedFrom, ","))
			default:
				l.logger.Warn("A node's setting differs from the cluster-wide value and has no effect. Configure all nodes alike, then reload or restart them",
					"id", node, "setting", d.Setting, "value", d.Value, "in_effect", d.InEffect)
			}
		}
		if len(now) == 0 && len(state.logged) > 0 {
			l.logger.Info("A node's settings match the cluster-wide values again", "id", node)
		}
		state.logged = now
	}
	l.nodes[node] = state
}

func sameDifference(a, b protocol.SettingDifference) bool { return reflect.DeepEqual(a, b) }

// ForgetOthers drops the state of all other nodes, so that their differences are logged again when
// they are next observed.
func (l *DifferenceLog) ForgetOthers(self string) {
	maps.DeleteFunc(l.nodes, func(node string, _ logState) bool { return node != self })
}
