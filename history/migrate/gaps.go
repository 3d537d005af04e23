// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage/gaps"
)

// stallTimeout is how long a migration may show no progress before rules stop waiting for it. It
// outlasts an election and the restart of a node.
const stallTimeout = 90 * time.Second

// gapFormats has the text of a gap for each reason. The argument is the node ID.
var gapFormats = map[string]string{
	reasonPending:   "the result may be incomplete, because node %s has not finished migrating its Prometheus data",
	reasonError:     "the result may be incomplete, because node %s has failed to migrate part of its Prometheus data; see its log",
	reasonRetention: "the result may be incomplete, because the retention is too short for the Prometheus data on node %s; see its log",
}

// gapFinder finds the samples that the migration of any node has not imported. It reads the
// replicated state, so it also knows the migration of a node that is down. It is safe for
// concurrent use.
type gapFinder struct {
	cluster *cluster.Node
	fsm     *fsm.FSM

	mu         sync.Mutex
	outdated   <-chan struct{}
	byNode     map[string][]missingRange // Replaced, and never modified.
	hasMissing bool                      // Whether byNode has any range.
	// idle is nil unless there are no gaps. It is closed when a node may have begun to migrate.
	idle     <-chan struct{}
	advances map[string]advance // For the nodes with pending samples.
}

// advance is the latest change of a node's progress that this node has seen.
type advance struct {
	progress protocol.MigrationProgress
	at       time.Time
}

// GapSource returns the gaps of all migrations in the cluster of n.
func GapSource(n *cluster.Node, f *fsm.FSM) gaps.Source {
	return gaps.Source{Kinds: gaps.Migration | gaps.Expired, Find: newGapFinder(n, f).find}
}

func newGapFinder(n *cluster.Node, f *fsm.FSM) *gapFinder {
	return &gapFinder{cluster: n, fsm: f}
}

// recorded returns the missing ranges of each node that has saved a state.
func (g *gapFinder) recorded() map[string][]missingRange {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.refreshLocked()
	return g.byNode
}

func (g *gapFinder) refreshLocked() {
	if isOpen(g.outdated) {
		return
	}
	g.outdated = g.fsm.Changed(migrations.Prefix())
	g.byNode = map[string][]missingRange{}
	g.hasMissing = false
	g.idle = nil
	// The rest of a state can be large. Its own node reports one that cannot be decoded.
	for _, item := range kv.BindJSONMap[struct{ Missing []missingRange }](kv.Migrations).List(g.fsm) {
		g.byNode[item.ID] = item.Value.Missing
		g.hasMissing = g.hasMissing || len(item.Value.Missing) > 0
	}
}

// isOpen reports whether a channel exists and has not been closed.
func isOpen(c <-chan struct{}) bool {
	select {
	case <-c:
		return false
	default:
		return c != nil
	}
}

// find implements gaps.Source.Find. It returns the gaps of all times.
func (g *gapFinder) find(_, _ int64) (found []gaps.Gap) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.refreshLocked()
	if isOpen(g.idle) {
		return nil
	}
	changed := g.cluster.Roster.MembersChanged()
	reported := map[string]protocol.MigrationProgress{}
	for _, m := range g.cluster.Roster.Members() {
		if p, ok := protocol.MigrationAttr.Get(m).LastKnown(); ok {
			reported[m.ID] = p
		}
	}
	advances := map[string]advance{}
	// Only the members count, because nobody updates the state of a node that was removed.
	for _, id := range g.cluster.Roster.Servers() {
		missing, hasState := g.byNode[id]
		progress, isRunning := reported[id]
		if isRunning && !hasState { // A new cluster answers queries before a migration can save its state.
			missing = []missingRange{{reasonPending, math.MinInt64, math.MaxInt64}}
		}
		if slices.ContainsFunc(missing, func(m missingRange) bool { return m.Reason == reasonPending }) {
			advances[id] = g.advances[id].observe(progress, isRunning)
		}
		found = append(found, gapsOf(id, missing, time.Since(advances[id].at) < stallTimeout)...)
	}
	g.advances = advances
	if !g.hasMissing && len(reported) == 0 {
		g.idle = changed
	}
	return found
}

// observe returns the latest advance of a migration, given its current progress. The first
// observation counts as one, because this node may not have polled the other one yet.
func (a advance) observe(current protocol.MigrationProgress, isRunning bool) advance {
	if a.at.IsZero() || isRunning && current != a.progress {
		return advance{current, time.Now()}
	}
	return a
}

func gapsOf(node string, missing []missingRange, advancing bool) (all []gaps.Gap) {
	for _, m := range missing {
		format, known := gapFormats[m.Reason]
		if !known {
			continue
		}
		g := gaps.Gap{Kind: gaps.Migration, From: m.From, To: m.To, Text: fmt.Sprintf(format, node)}
		switch m.Reason {
		case reasonPending:
			g.Closing = advancing
		case reasonRetention:
			g.Kind = gaps.Expired
		}
		all = append(all, g)
	}
	return all
}
