// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package requirement keeps a node from serving without a receiver or a protection that the cluster
// has. Such a node would make senders drop their samples, or give the data to anyone.
//
// Each node publishes an Offer: a feature is on, off on purpose, or unspecified. The leader records
// a feature as required once a majority of the voters has it on, and deletes the record once a
// majority has turned it off on purpose. A node lacks each required feature that it leaves
// unspecified. Package api then refuses its requests, while it keeps voting, scraping and alerting.
//
// Invariants:
//
//   - Leaving a feature unspecified is no vote, so a lost flag never ends a requirement, even if
//     all nodes lose it.
//   - A node that has a feature off on purpose serves, so that the change can roll out.
//   - Until a node has caught up, its state may hold data but not the record. So it also obeys the
//     records in its unapplied log, and those that its peers report.
//   - A record is an ordinary value of the key-value store, which the previous release keeps
//     without reading it. It needs no log format level.
package requirement

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/tally"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// Config is what Register needs.
type Config struct {
	Dir   string // The data directory.
	Node  *cluster.Node
	State *fsm.FSM
	// Offer is called for every request, so it must be cheap.
	Offer  func() Offer
	Logger *slog.Logger
}

// Guard compares this node's offer with the requirements of the cluster. Safe for concurrent use.
type Guard struct {
	node   *cluster.Node
	state  *fsm.FSM
	offer  func() Offer
	logger *slog.Logger
	stored stored
	marker marker

	caughtUp      atomic.Bool
	servedWithout atomic.Uint32 // The Set of the features without which this process has served.

	refreshing sync.Mutex // Serializes the updates of view.
	view       atomic.Pointer[view]
}

// view caches what the replicated state and the members say. It is immutable.
type view struct {
	caughtUp   bool
	recorded   Set
	ofMajority Set
	// reported holds the records of the informed peers. It outlasts their exit, as does heard.
	reported Set
	heard    bool

	stateChanged, membersChanged <-chan struct{}
}

// Register returns the guard of a node that is open and has not started.
func Register(c Config) (*Guard, error) {
	g := &Guard{node: c.Node, state: c.State, offer: c.Offer, logger: c.Logger}
	var err error
	if g.marker, err = openMarker(c.Dir, c.Offer(), c.Logger); err != nil {
		return nil, err
	}
	if g.stored, err = readStored(c.State, c.Node.Log); err != nil {
		// The node must start, because it repairs a corrupt log with the help of its peers.
		c.Logger.Warn("Cannot read the required features from the Raft log; this node refuses local reads until it hears from a peer", "err", err)
	}
	protocol.RequirementsAttr.Publish(c.Node.Reporter, g.report)
	c.Node.Health.AddHealthCheck(health.MissingFeature, g.checkHealth)
	c.Node.Leadership.AddReviewTask("requirements", g.record)
	return g, nil
}

// Check returns the current verdict. It is cheap, and never older than the applied state.
func (g *Guard) Check() Verdict {
	v := g.currentView()
	offer := g.offer()
	k := knowledge{view: v, stored: g.stored, marker: g.marker, servedWithout: Set(g.servedWithout.Load())}
	if !v.caughtUp {
		k.applied, _ = g.state.Applied()
	}
	verdict := judge(offer, k)
	isServing := v.caughtUp && verdict.Lacking&Protections == 0
	if isServing && offer.unspecified()&^k.servedWithout != 0 {
		g.servedWithout.Or(uint32(offer.unspecified()))
	}
	return verdict
}

func (g *Guard) checkHealth() health.Result {
	lacking := g.Check().Lacking
	if lacking == 0 {
		return health.OK()
	}
	return health.Degradedf("%s", lacking.explain())
}

func (g *Guard) report() protocol.Requirements {
	offer := g.offer()
	required := recordedIn(g.state)
	caughtUp := g.caughtUp.Load()
	if !caughtUp {
		required |= g.stored.required
	}
	return protocol.Requirements{On: offer.On.ids(), Off: offer.Off.ids(), Required: required.ids(), Uninformed: !caughtUp && g.stored.index == 0}
}

func (g *Guard) currentView() *view {
	// This comes first, so that a view that counts as caught up has the state after the catch-up.
	if !g.caughtUp.Load() && g.node.HasCaughtUp() {
		g.caughtUp.Store(true)
	}
	v := g.view.Load()
	if v.isCurrent(g.caughtUp.Load()) {
		return v
	}
	g.refreshing.Lock()
	defer g.refreshing.Unlock()
	v = g.view.Load()
	if !v.isCurrent(g.caughtUp.Load()) {
		v = g.observe(v)
		g.view.Store(v)
	}
	return v
}

func (v *view) isCurrent(caughtUp bool) bool {
	return v != nil && v.caughtUp == caughtUp && !isClosed(v.stateChanged) && !isClosed(v.membersChanged)
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// observe returns the successor of previous, which may be nil.
func (g *Guard) observe(previous *view) *view {
	v := &view{
		caughtUp:       g.caughtUp.Load(),
		stateChanged:   g.state.Changed(kv.RequiredFeatures.Prefix()),
		membersChanged: g.node.Roster.MembersChanged(),
	}
	members := g.node.Roster.Members()
	v.recorded = recordedIn(g.state)
	v.ofMajority = decide(0, g.votes(members))
	for _, m := range members {
		// A node of the previous release has no report. It counts, because it has nothing to tell.
		r, _ := protocol.RequirementsAttr.Get(m).LastKnown()
		if m.ID != g.node.ID() && len(m.Told) > 0 && !r.Uninformed {
			v.reported |= parseIDs(r.Required)
			v.heard = true
		}
	}
	if !v.heard && previous != nil {
		v.reported = previous.reported
		v.heard = previous.heard
	}
	return v
}

// votes returns the offers of the voters among members.
func (g *Guard) votes(members []cluster.Member) tally.Tally[Offer] {
	voters := g.node.Roster.Voters()
	t := tally.Tally[Offer]{Voters: len(voters)}
	for _, m := range members {
		switch {
		case !slices.Contains(voters, m.ID):
		case m.ID == g.node.ID():
			t.Votes = append(t.Votes, g.offer())
		default:
			r, _ := protocol.RequirementsAttr.Get(m).LastKnown()
			t.Votes = append(t.Votes, Offer{On: parseIDs(r.On), Off: parseIDs(r.Off)})
		}
	}
	return t
}

// record is the leader task that commits the result of the vote.
func (g *Guard) record(ctx context.Context) error {
	before := recordedIn(g.state)
	after := decide(before, g.votes(g.node.Roster.Members()))
	if after == before {
		return nil
	}
	if err := g.node.Requests.PutAsLeader(ctx, changesBetween(before, after)); err != nil {
		return fmt.Errorf("record the required features: %w", err)
	}
	g.logger.Info("A majority of the voters has changed the features that every node needs", "before", before.ids(), "after", after.ids())
	return nil
}
