// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/tally"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// Cluster holds the components of a cluster.Node that a Shipper uses. Their methods are documented
// there.
type Cluster struct {
	Log       Log
	Roster    Roster
	Reporter  attribute.Publisher
	Health    health.Registry
	RPC       transport.PeerHTTP
	Agreement *rollout.Registry

	WhileLeading func(fn func(ctx context.Context, term uint64))
	Propose      func(ctx context.Context, entry []byte) (fsm.Result, error)
	// Ready returns an error while the node may lack committed deletes.
	Ready func() error
}

// ClusterOf returns the components of n.
func ClusterOf(n *cluster.Node) Cluster {
	return Cluster{
		Log: n.Log, Roster: n.Roster, Reporter: n.Reporter, Health: n.Health, RPC: n.RPC, Agreement: n.Settings.Agreement(),
		WhileLeading: n.Leadership.WhileLeading, Propose: n.Requests.Propose, Ready: n.Ready,
	}
}

// Log is implemented by *raftlog.Reader.
type Log interface {
	AppliedEntry(index uint64) ([]byte, error)
	FirstLogIndex() uint64
	AppendedAt(index uint64) (time.Time, bool)
}

// Roster is implemented by *cluster.Roster.
type Roster interface {
	ID() string
	Voters() []string
	Reports() map[string]peers.Report
	Alive(id string) bool
}

// pollInterval is how often a node looks at the endpoints of the other voters, and a feed at a
// queue that is not empty.
const pollInterval = time.Second

// poll calls f periodically until ctx is done. After one call without endpoints, it pauses until
// the next reload.
func (s *Shipper) poll(ctx context.Context, f func()) {
	for ctx.Err() == nil {
		needed, changed := s.hasEndpoints()
		f()
		if !needed {
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
		timeutil.Sleep(ctx, timeutil.Until(pollInterval))
	}
}

func outcomeOf(e protocol.RemoteWriteEndpoint) probeOutcome {
	return probeOutcome{e.Probe, e.ProbeStatus}
}

// joinCluster connects s to the other nodes until ctx is done.
func (s *Shipper) joinCluster(ctx context.Context, c Cluster) {
	protocol.RemoteWriteAttr.Publish(c.Reporter, s.report)
	c.Health.AddHealthCheck(health.CannotRemoteWrite, s.checkAccess)
	c.Health.AddHealthCheck(health.RemoteWriteDiffers, s.checkAgreement)
	c.Health.AddHealthCheck(health.LacksBacklog, s.checkLogGaps)
	s.background.Go(func() { s.probeWhileInDoubt(ctx) })
	s.background.Go(func() { s.followAgreement(ctx) })
}

// report returns the value of protocol.RemoteWriteAttr.
func (s *Shipper) report() []protocol.RemoteWriteEndpoint {
	s.mu.Lock()
	endpoints, kept := s.endpoints, slices.Clone(s.previous)
	s.mu.Unlock()
	if endpoints == nil {
		return nil
	}
	infos := []protocol.RemoteWriteEndpoint{} // Not nil, so that having no endpoints is reported too.
	for _, e := range endpoints {
		infos = append(infos, s.describe(e))
	}
	own := hashesOf(endpoints)
	for _, e := range kept {
		info := s.describe(e)
		if own[e.id] == "" && (info.InDoubt || info.Probe != "") {
			info.Kept = true
			infos = append(infos, info)
		}
	}
	return infos
}

func (s *Shipper) describe(e *endpoint) protocol.RemoteWriteEndpoint {
	probe, failed := s.access.get(e.id)
	return protocol.RemoteWriteEndpoint{
		ID: e.id, Position: shortHash(e.key), Timeout: time.Duration(e.config.RemoteTimeout), Relabeling: e.relabeling,
		LoadedAt: e.loadedAt,
		// A degraded node needs further probes to notice its recovery.
		InDoubt: failed || probe.result != "" && s.otherVoters().betterThan(e.id, probe),
		Probe:   probe.result, ProbeStatus: probe.status, LogStart: s.logStart(),
	}
}

// voterEndpoints holds the endpoints of some voters. An element is nil if the voter has no fresh
// report, or has not loaded its configuration.
type voterEndpoints [][]protocol.RemoteWriteEndpoint

func (s *Shipper) otherVoters() (out voterEndpoints) {
	c := s.opts.Cluster
	reports := c.Roster.Reports()
	for _, id := range c.Roster.Voters() {
		if id != c.Roster.ID() {
			out = append(out, attribute.Lookup(protocol.RemoteWriteAttr, reports, id).Value)
		}
	}
	return out
}

func (v voterEndpoints) any(match func(protocol.RemoteWriteEndpoint) bool) bool {
	return slices.ContainsFunc(v, func(infos []protocol.RemoteWriteEndpoint) bool { return slices.ContainsFunc(infos, match) })
}

func (v voterEndpoints) anyUnknown() bool {
	return slices.ContainsFunc(v, func(infos []protocol.RemoteWriteEndpoint) bool { return infos == nil })
}

// passed reports whether any of the voters can use the endpoint with the given ID.
func (v voterEndpoints) passed(id string) bool {
	return v.any(func(e protocol.RemoteWriteEndpoint) bool { return e.ID == id && e.Probe == protocol.ProbePassed })
}

// betterThan reports whether any of the voters has a better probe of the endpoint than own.
func (v voterEndpoints) betterThan(id string, own probeOutcome) bool {
	return v.any(func(e protocol.RemoteWriteEndpoint) bool { return e.ID == id && outcomeOf(e).betterThan(own) })
}

// freshVotes returns the endpoints in the voters' files right now, including those of this node.
func (s *Shipper) freshVotes() tally.Tally[[]protocol.RemoteWriteEndpoint] {
	all := s.otherVoters()
	c := s.opts.Cluster
	if slices.Contains(c.Roster.Voters(), c.Roster.ID()) {
		all = append(all, s.report())
	}
	votes := tally.Tally[[]protocol.RemoteWriteEndpoint]{Voters: len(all)}
	for _, infos := range all {
		if infos != nil {
			votes.Votes = append(votes.Votes, slices.DeleteFunc(slices.Clone(infos), func(e protocol.RemoteWriteEndpoint) bool { return e.Kept }))
		}
	}
	return votes
}

// resumeIndex returns the recorded position of e. If the URLs of the nodes differ in a secret, each
// node records it under its own key, and the highest one counts.
func (s *Shipper) resumeIndex(e *endpoint) (index uint64, known bool) {
	others := s.otherVoters()
	for key, at := range s.opts.FSM.SendPositions() {
		hash := shortHash(key)
		if key == e.key || others.any(func(o protocol.RemoteWriteEndpoint) bool { return o.ID == e.id && o.Position == hash }) {
			index, known = max(index, at), true
		}
	}
	return index, known
}
