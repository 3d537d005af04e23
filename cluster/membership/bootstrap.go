// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package membership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/hashicorp/raft"
	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	bootstrapInterval  = 200 * time.Millisecond
	reservationTTL     = 10 * time.Second
	waitingLogInterval = 10 * time.Second
)

// bootstrapper forms a new cluster, or waits until this node is added to an existing one.
//
// The first cluster.Config.BootstrapExpect nodes that see each other and have no Raft state form the
// cluster. The one with the lowest ID reserves the others, then writes the first configuration with
// all of them as voters. A node grants only one reservation at a time. Otherwise two clusters could
// form when more nodes than expected start and each sees a different subset of the others.
type bootstrapper struct {
	id        string // The ID of this node.
	identity  *raftnode.Identity
	raft      *raftnode.Raft
	fsm       *fsm.FSM
	network   *raftnode.Network
	peers     *peers.Table
	recovery  *rejoin.State
	freshness *flow.Freshness
	logger    *slog.Logger

	expect               int       // cluster.Config.BootstrapExpect.
	expectSet            bool      // Whether expect is not just the default.
	hasPeers             bool      // Whether the node is configured to look for other nodes.
	started              time.Time // When the node was opened.
	httpAddress, version string
	catchUp              func() *protocol.CatchUpProgress // See snapshotstore.Fetcher.Progress.
	lost                 func() error                     // See Config.LostData.

	joinErrors  gossip.JoinProblems
	foreigners  gossip.JoinProblems    // The subset of joinErrors about peers of other clusters.
	aloneReason atomic.Pointer[string] // Why mayBootstrapAlone last returned false, or empty.

	// Only used by the goroutine of run.
	running      time.Time // When other nodes could first reach this one.
	aloneChecked time.Time

	mu            sync.Mutex // Protects the fields below.
	reservedBy    string
	reservedUntil time.Time
}

// meta returns the metadata that gossip spreads about this node.
func (b *bootstrapper) meta() gossip.Meta {
	return gossip.Meta{
		Address:     b.network.Advertised().Current(),
		HTTPAddress: b.network.Advertised().Reachable(b.httpAddress),
		Version:     b.version,
		ClusterID:   b.identity.ClusterID(),
		Expect:      b.expect,
		HasState:    b.raft.HasState(),
		Level:       b.fsm.Level(),
	}
}

// run returns when this node belongs to a cluster or ctx is done.
func (b *bootstrapper) run(ctx context.Context) {
	waiting := rate.Sometimes{Interval: waitingLogInterval}
	b.running = time.Now()
	for ctx.Err() == nil && !b.raft.HasState() {
		group := b.initialMembers(ctx)
		if group != nil {
			reason := ""
			if err := b.bootstrap(ctx, group); err != nil {
				reason = err.Error()
			}
			b.joinErrors.Record("form", reason)
		}
		if !b.raft.HasState() {
			waiting.Do(func() { b.logWaiting(ctx) })
		}
		timeutil.Sleep(ctx, bootstrapInterval)
	}
	b.peers.NotifyChanged() // The first election need not wait for the next periodic check.
}

func (b *bootstrapper) logWaiting(ctx context.Context) {
	level := slog.LevelInfo
	if time.Since(b.started) > waitingLogInterval { // An operator may have to step in.
		level = slog.LevelWarn
	}
	b.logger.Log(ctx, level, "Waiting for a cluster", "why", b.waitingFor())
}

// initialMembers returns the members of the cluster that this node should bootstrap now, or nil if
// it should keep waiting.
func (b *bootstrapper) initialMembers(ctx context.Context) []gossip.Member {
	if b.expect == 1 {
		if b.hasPeers { // With a cluster of its own, the node could never join that of its peers.
			alone := b.mayBootstrapAlone(ctx)
			if !alone {
				return nil
			}
		}
		return []gossip.Member{{ID: b.id, Meta: b.meta()}}
	}
	var group []gossip.Member // Sorted by ID.
	for _, m := range b.network.LiveMembers() {
		if m.HasState || m.ClusterID != "" {
			return nil // A cluster already exists, and its leader will add this node.
		}
		if m.Expect == b.expect {
			group = append(group, m)
		}
	}
	if len(group) < b.expect || group[0].ID != b.id {
		return nil
	}
	return group[:b.expect]
}

// bootstrap reserves the nodes of group and writes the first Raft configuration.
func (b *bootstrapper) bootstrap(ctx context.Context, group []gossip.Member) error {
	r := protocol.Reservation{For: b.id, Expect: b.expect}
	conf := raft.Configuration{}
	for _, m := range group {
		r.Group = append(r.Group, m.ID)
		conf.Servers = append(conf.Servers, raft.Server{ID: raft.ServerID(m.ID), Address: raft.ServerAddress(m.Address)})
	}
	ctx, cancel := context.WithTimeout(ctx, min(b.network.Listener().MaxDialTime(), reservationTTL))
	defer cancel()
	if err := b.reserveAll(ctx, r); err != nil {
		return err
	}
	// The nodes may vote only now that all of them are known to be new. A single empty node could
	// be a wiped voter of a cluster whose other nodes are down; see package rejoin.
	r.Form = true
	if err := b.reserveAll(ctx, r); err != nil {
		return err
	}
	b.logger.Info("Forming a new cluster", "nodes", r.Group)
	if err := b.raft.Await(ctx, b.raft.Get().BootstrapCluster(conf)); err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	return nil
}

func (b *bootstrapper) reserveAll(ctx context.Context, r protocol.Reservation) error {
	for _, id := range r.Group {
		_, err := protocol.ReserveCall.Do(ctx, b.network.Calls(), id, r)
		if netErr := (*net.OpError)(nil); errors.As(err, &netErr) {
			return fmt.Errorf("node %s cannot be reached at %s; if that address is wrong, set or correct --cluster.advertise-address on that node: %w",
				id, b.network.Address(id), err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// handleReserve grants a reservation or returns the reason for rejecting it.
func (b *bootstrapper) handleReserve(_ context.Context, r protocol.Reservation) (none struct{}, err error) {
	if err := b.lost(); err != nil {
		return none, err // A new, empty cluster would hide the loss.
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.raft.HasState():
		return none, fmt.Errorf("node %s already has Raft state", b.id)
	case r.Expect != b.expect:
		return none, fmt.Errorf("node %s expects %d nodes, not %d", b.id, b.expect, r.Expect)
	case !slices.Contains(r.Group, b.id):
		return none, fmt.Errorf("node %s is not one of the initial members", b.id)
	case b.reservedBy != "" && b.reservedBy != r.For && time.Now().Before(b.reservedUntil):
		return none, fmt.Errorf("node %s is reserved for %s", b.id, b.reservedBy)
	}
	b.reservedBy, b.reservedUntil = r.For, time.Now().Add(reservationTTL)
	if r.Form {
		return none, b.recovery.AgreeToBootstrap(r.Group) // This must be durable before the response is sent.
	}
	return none, nil
}

// waitingFor explains why the node has not yet caught up with a leader since it started.
func (b *bootstrapper) waitingFor() string {
	// Join errors come first, because a wrong key or a foreign cluster is the cause of the missing
	// quorum, and the general advice for a lost quorum would then be misleading.
	return b.network.Explain(strings.Join(append(b.joinErrors.List(), b.nextStep()), "; "))
}

// nextStep describes what has to happen next for the node to catch up. It is never empty.
func (b *bootstrapper) nextStep() string {
	p := b.catchUp()
	if p != nil {
		return describeCatchUp(p)
	}
	if err := b.lost(); err != nil {
		return err.Error()
	}
	if !b.raft.HasState() {
		return b.noClusterReason()
	}
	voters := b.raft.Voters()
	if len(voters) == 0 { // A leader has made contact, but has sent no configuration yet.
		return "waiting for the leader to send its log or a snapshot"
	}
	q := b.peers.Quorum(voters, b.id)
	if q.Lost() {
		return q.Warning()
	}
	if _, ok := b.raft.Leader(); !ok {
		return "not caught up with the leader yet, because no leader is known"
	}
	applied, _ := b.fsm.Applied()
	// Raft's commit index is 0 after a restart, until the leader sends it.
	return fmt.Sprintf("not caught up with the leader yet, applied index %d, commit index %d", applied, max(applied, b.raft.CommitIndex()))
}

func describeCatchUp(p *protocol.CatchUpProgress) string {
	text := fmt.Sprintf("fetching a snapshot from node %s", p.Source)
	if p.FetchBytes > 0 {
		text += fmt.Sprintf(", %s of %s done", humanize.IBytes(uint64(p.FetchedBytes)), humanize.IBytes(uint64(p.FetchBytes)))
	}
	if p.Step.Step != "" {
		text += " (" + p.Step.String() + ")"
	}
	if p.Err != "" {
		text += "; the last attempt failed: " + p.Err
	}
	return text
}

// handleForeignNode is called when gossip meets a node of another cluster. It returns advice for
// the operator.
//
// The other cluster may have been created from this one by "deucalion recover". If this node has
// not caught up with a leader since it started, it then stops standing for election: it could form
// a quorum with other old members, and two clusters would accept writes. If it has caught up, it
// keeps running, because the forced recovery may have been the mistake.
func (b *bootstrapper) handleForeignNode(m gossip.Member) (advice string) {
	ours := b.identity.ClusterID()
	switch {
	case gossip.Replaces(ours, m.ClusterID):
		return "its data predates the forced recovery of this cluster; to let it join, stop it, move its data directory aside, and start it again"
	case gossip.Replaces(m.ClusterID, ours):
		_, caughtUp := b.freshness.Age()
		if caughtUp {
			return "it was recovered from this cluster, which is still working; " +
				"if that was a mistake, stop that node, move its data directory aside, and start it again"
		}
		b.recovery.Yield(time.Now().Add(gossip.JoinProblemTTL))
		advice = "its cluster was recovered from this one, without this node; to join it, stop this node, move its data directory aside, and start it again"
	default:
		advice = "if they belong together, stop the one whose data you do not need, move its data directory aside, and start it again; " +
			"if not, check --cluster.peer on both sides"
	}
	problem := fmt.Sprintf("node %s belongs to another cluster: %s", m.ID, advice)
	b.joinErrors.Record("foreign "+m.ID, problem)
	b.foreigners.Record(m.ID, problem)
	return advice
}

// checkOtherClusters is the check for health.OtherCluster. Both clusters can be ready and accept
// writes, so nothing else shows that the samples are being split between them.
func (b *bootstrapper) checkOtherClusters() health.Result {
	if len(b.foreigners.List()) == 0 {
		return health.OK()
	}
	for _, id := range b.raft.OtherMembers() {
		if b.peers.Liveness(id) == peers.Reachable { // It has joined with an empty directory.
			b.foreigners.Record(id, "")
		}
	}
	problems := b.foreigners.List()
	if len(problems) == 0 {
		return health.OK()
	}
	return health.Degradedf("%s", strings.Join(problems, "; "))
}
