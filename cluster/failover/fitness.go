// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package failover

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/replication"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// remeasureInterval is the interval between the empty entries that the leader of an idle cluster
// commits while a node has slow log writes.
const remeasureInterval = time.Second

// fitnessMonitor runs this node's health checks and reports how fit the node is to lead. See
// cluster/health/fitness_report.go.
type fitnessMonitor struct {
	id         string // The ID of this node.
	timeouts   raftnode.Timeouts
	raft       *raftnode.Raft
	fsm        *fsm.FSM
	log        *raftlog.Stores
	peers      *peers.Table
	clock      *peers.Clock
	disk       *disk.Monitor
	conditions *health.Tracker

	requests   *replication.Path
	policy     health.Policy
	wantsWrite atomic.Bool // See health.Fitness.WantsWrite.
}

// run adds the checks of this package, and runs all checks until ctx is done.
func (m *fitnessMonitor) run(ctx context.Context) {
	add := m.conditions.AddHealthCheck
	add(health.DiskSpace, func() health.Result { return resultOf(m.disk.Err()) })
	add(health.Clock, func() health.Result { return resultOf(m.clock.Err()) })
	add(health.Unreachable, health.Debounce(m.checkReachable))
	add(health.FileDescriptors, health.Debounce(health.Throttle(time.Second, health.CheckFileDescriptors)))
	add(health.SlowFsync, health.Debounce(m.checkFsync))
	links := health.NewLinkWatch(m.timeouts.Election(), m.timeouts.Reconnect())
	add(health.BrokenLink, func() health.Result { return links.Check(m.links()) })
	add(health.CorruptData, func() health.Result { return resultOf(m.fsm.Corruption()) })
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, raftnode.UntilCheck(m.peers)) {
		m.conditions.Update()
		m.policy.Observe(m.conditions.Observations())
		m.requests.SetMajorityBehind(m.isMajorityFlushBehind())
	}
}

// isMajorityFlushBehind reports whether the other voters whose flush is behind are a majority.
func (m *fitnessMonitor) isMajorityFlushBehind() bool {
	behind := 0
	for _, r := range m.otherVoters() {
		if r.FlushBehind {
			behind++
		}
	}
	return behind >= peers.Majority(len(m.raft.Voters()))
}

func resultOf(err error) health.Result {
	if err != nil {
		return health.Degradedf("%v", err)
	}
	return health.OK()
}

// report returns the fitness of this node for its response to a poll.
func (m *fitnessMonitor) report() health.Fitness {
	r := m.policy.Report()
	r.CannotReach, r.Fsync, r.WantsWrite = m.peers.CannotReach(m.raft.OtherVoters()), m.latency(), m.wantsWrite.Load()
	r.FlushBehind = m.fsm.Storage().FlushBehind()
	return r
}

// otherVoters returns the fitness of the other voters that have a fresh report.
func (m *fitnessMonitor) otherVoters() map[string]health.Fitness {
	return fitnessOf(m.peers.Fresh(m.raft.OtherVoters()))
}

func fitnessOf(reports map[string]peers.Report) map[string]health.Fitness {
	out := make(map[string]health.Fitness, len(reports))
	for id, r := range reports {
		out[id] = r.Fitness
	}
	return out
}

func (m *fitnessMonitor) latency() (l health.Latency) {
	l.Typical, l.Last, l.Age = m.log.WriteLatency()
	return l
}

func (m *fitnessMonitor) checkReachable() health.Result {
	result := health.Reachability(m.id, m.otherVoters())
	if result.State == health.Degraded && m.peers.Restarting(m.id, m.timeouts.Reconnect()) {
		return health.Result{}
	}
	return result
}

// links returns the state of the link to each other member.
func (m *fitnessMonitor) links() map[string]health.Link {
	members, voters, witnesses := m.raft.OtherMembers(), m.raft.Voters(), m.otherVoters()
	unreached := m.peers.CannotReach(members)
	links := make(map[string]health.Link, len(members))
	for _, id := range members {
		r, _, live := m.peers.Live(id)
		theirs := r.Fitness.CannotReach
		link := health.Link{
			Works:    !slices.Contains(unreached, id) && !slices.Contains(theirs, m.id),
			Reported: m.raft.IsLeader() || !r.Leader && m.id < id,
		}
		// Reports list only the voters that a node cannot reach, so a non-voter needs a sign of life.
		mayBeRunning := live || slices.Contains(voters, id)
		for witness, w := range witnesses {
			connected := !slices.Contains(w.CannotReach, id) && !slices.Contains(theirs, witness)
			if witness != id && mayBeRunning && connected {
				link.WorksForOthers = true
			}
		}
		links[id] = link
	}
	return links
}

func (m *fitnessMonitor) checkFsync() health.Result {
	result, wantsWrite := health.Fsync(m.latency(), m.otherVoters())
	m.wantsWrite.Store(wantsWrite)
	return result
}

// remeasure commits an empty entry if the log is idle and a node needs another write to confirm or
// clear a slow measurement. An entry, unlike a test file, measures the real write path, and does so
// on all nodes at the same time.
func (m *fitnessMonitor) remeasure(ctx context.Context) {
	wanted := false
	for _, r := range m.peers.Fresh(m.raft.MemberIDs()) {
		wanted = wanted || r.Fitness.WantsWrite
	}
	if !wanted || m.latency().Age < remeasureInterval/2 || m.disk.Level() != disk.OK {
		return
	}
	// Raft only fails the entry if the leadership moves, and the next leader then takes over.
	_ = m.raft.Await(ctx, m.raft.Get().Apply(entry.EncodeNoop(), remeasureInterval))
}

// remeasureWhileLeading calls remeasure periodically until the term is over.
func (m *fitnessMonitor) remeasureWhileLeading(term context.Context, _ uint64) {
	for ; term.Err() == nil; timeutil.Sleep(term, timeutil.Until(remeasureInterval)) {
		m.remeasure(term)
	}
}
