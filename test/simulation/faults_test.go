// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// fault is a kind of failure, chosen with a probability proportional to its weight. After each
// fault, the failure is repaired and stopped nodes are restarted.
type fault struct {
	name   string
	weight int
	do     func(s *injection)
}

var faults = []fault{
	{"leader partitioned", 12, func(s *injection) { s.cut(s.w.flowsAround(s.only(s.leader))) }},
	{"leader partitioned from one follower", 6, func(s *injection) { s.cut(both(s.leader, s.followers[0])) }},
	{"leader cannot send", 6, func(s *injection) {
		s.cut([]simnet.Flow{flow(s.leader, s.followers[0]), flow(s.leader, s.followers[1])})
	}},
	{"leader cannot receive", 6, func(s *injection) {
		s.cut([]simnet.Flow{flow(s.followers[0], s.leader), flow(s.followers[1], s.leader)})
	}},
	{"follower partitioned", 6, func(s *injection) {
		s.cut(s.w.flowsAround(s.only(s.followers[0])))
	}},
	{"random partitions", 8, func(s *injection) { s.cut(s.randomFlows()) }},
	{"slow network", 6, (*injection).slow},
	{"transfers", 6, (*injection).transfer},
	{"stop", 6, func(s *injection) { s.only(s.randomMachine()).stop() }},
	{"kill", 12, func(s *injection) { s.only(s.randomMachine()).kill(false) }},
	{"kill during a partition", 4, func(s *injection) { s.cut(s.randomFlows()); s.randomMachine().kill(false) }},
	{"power loss", 6, func(s *injection) { s.only(s.randomMachine()).kill(true) }},
	{"power loss on all machines", 3, func(s *injection) {
		s.w.downtimes = append(s.w.downtimes, time.Now())
		s.all(func(m *machine) { m.kill(true) })
	}},
	{"slow disk", 5, func(s *injection) { s.randomMachine().writeLatency.Store(int64(upTo(s.rng, 400*time.Millisecond))) }},
	{"full disk", 3, func(s *injection) { s.randomMachine().fillDisk() }},
	{"all disks full", 1, func(s *injection) {
		s.w.allDisksFull = append(s.w.allDisksFull, time.Now())
		s.all(func(m *machine) { m.fillDisk() })
	}},
	{"clock jump", 4, func(s *injection) {
		s.randomMachine().clockSkew.Store(int64(upTo(s.rng, 4*time.Minute) - 2*time.Minute))
	}},
	{"long downtime", 1, func(s *injection) {
		s.w.awaitHealthy() // While a node refills an empty disk, the cluster cannot lose another one.
		s.randomMachine().kill(false)
		s.duration = 4 * time.Minute
	}},
	{"lost disk", 2, (*injection).wipe},
	{"replaced machine", 2, (*injection).replace},
	{"query of death", 3, (*injection).queryOfDeath},
}

// outages leave nodes without quorum for minutes. They have separate runs (see TestOutages),
// because in combination with other faults they legitimately lose data, for example if the only
// node in island mode then loses its disk.
var outages = []fault{
	{"quorum loss", 2, func(s *injection) {
		s.quorumLost, s.severity = true, noQuorum
		s.leader.kill(false)
		for _, m := range s.minority() {
			m.kill(s.rng.IntN(2) == 0)
		}
		s.duration = 30*time.Second + upTo(s.rng, 4*time.Minute)
	}},
	{"three partitions", 2, func(s *injection) {
		s.quorumLost = true
		s.cut(append(s.w.flowsAround(s.leader), s.w.flowsAround(s.minority()...)...))
		s.duration = 30*time.Second + upTo(s.rng, 4*time.Minute)
	}},
	{"minority partitioned for minutes", 2, func(s *injection) {
		s.quorumLost = true // Another node may not be a voter yet.
		s.cut(s.w.flowsAround(s.minority()...))
		s.duration = 30*time.Second + upTo(s.rng, 4*time.Minute)
	}},
}

// injection is the state of one injected fault.
type injection struct {
	w          *world
	rng        *rand.Rand
	leader     *machine // a random machine if there is no leader
	followers  []*machine
	duration   time.Duration // how long the fault lasts
	quorumLost bool          // whether some nodes have no quorum
	severity   severity
	victim     *machine // set for the severity singleFault
}

// only declares that the fault concerns only m.
func (s *injection) only(m *machine) *machine {
	s.severity, s.victim = singleFault, m
	return m
}

// injectFault injects fault number i of the run. A slow fault may follow, which has its own random
// source so that it does not change the other faults of a seed.
func (w *world) injectFault(i int) {
	if os.Getenv(envOutages) != "" {
		w.injectOneOf(outages, w.rng(0, i), i)
		return
	}
	w.injectOneOf(faults, w.rng(0, i), i)
	if rng := w.rng(11, i); w.slowFaults && rng.IntN(slowFaultOdds) == 0 {
		w.injectOneOf(slowFaults, rng, i)
	}
}

// injectOneOf injects one of the faults, repairs it, and then pauses. The pause is usually, but not
// always, long enough for the cluster to recover.
func (w *world) injectOneOf(faults []fault, rng *rand.Rand, i int) {
	s := &injection{w: w, rng: rng, severity: arbitrary}
	sum := 0
	for _, f := range faults {
		sum += f.weight
	}
	dice := s.rng.IntN(sum)
	at := 0
	for ; dice >= faults[at].weight; at++ {
		dice -= faults[at].weight
	}
	s.duration = 300*time.Millisecond + upTo(s.rng, 8*time.Second)
	rest := upTo(s.rng, time.Second)
	if s.rng.IntN(3) > 0 {
		rest = upTo(s.rng, 28*time.Second)
	}
	s.findLeader()
	w.Logf("%s%s%d %s, leader %s", time.Now().Format(time.TimeOnly), faultMark, i, faults[at].name, s.leader.id)
	begin := time.Now()
	faults[at].do(s)
	time.Sleep(s.duration)
	if s.quorumLost {
		w.quorumLosses = append(w.quorumLosses, begin, time.Now())
	}
	w.repair()
	w.fleet.declare(begin, s.severity, s.victim)
	time.Sleep(rest)
	w.restartStopped()
	if rest >= progressTimeout && w.slowFaults {
		w.awaitProgress()
	}
}

// repair removes all network, disk and clock faults, and restarts stopped nodes.
func (w *world) repair() {
	w.net.Cut(false)
	w.net.SetLatency(nil)
	w.net.SetPacketLimit(0)
	w.repairedAt = time.Now()
	for _, m := range w.machines {
		m.writeLatency.Store(0)
		m.freeBytes.Store(nil)
		m.clockSkew.Store(0)
	}
	w.restartStopped()
}

// restartStopped acts as a process supervisor. It starts the nodes that are down, and restarts
// those that have reported a fatal error.
func (w *world) restartStopped() {
	for _, m := range w.machines {
		if err := m.fatalError(); err != nil {
			if !w.isExpectedFatal(err) {
				w.Errorf("%s has exited: %v", m.id, err)
			}
			m.kill(false)
		}
		if m.running.Load() == nil {
			m.start()
			w.repairedAt = time.Now()
		}
	}
}

func (s *injection) findLeader() {
	at := s.rng.IntN(len(s.w.machines))
	for i, m := range s.w.machines {
		if p := m.running.Load(); p != nil && p.cluster.Roster.IsLeader() {
			at = i
		}
	}
	for i, m := range s.w.machines {
		if i != at {
			s.followers = append(s.followers, m)
		}
	}
	s.rng.Shuffle(len(s.followers), func(i, j int) { s.followers[i], s.followers[j] = s.followers[j], s.followers[i] })
	s.leader = s.w.machines[at]
}

// randomMachine returns each of the three machines with equal probability.
func (s *injection) randomMachine() *machine {
	if s.rng.IntN(3) == 0 {
		return s.leader
	}
	return s.followers[0]
}

// minority returns as many followers as the cluster can lose.
func (s *injection) minority() []*machine { return s.followers[:len(s.followers)/2] }

func (s *injection) all(f func(*machine)) {
	for _, m := range s.w.machines {
		f(m)
	}
}

func flow(a, b *machine) simnet.Flow { return simnet.Flow{From: a.id, To: b.id} }

func both(a, b *machine) []simnet.Flow { return []simnet.Flow{flow(a, b), flow(b, a)} }

// flowsAround returns the flows between a group of machines and all others, in both directions.
func (w *world) flowsAround(group ...*machine) (flows []simnet.Flow) {
	for _, inside := range group {
		for _, m := range w.machines {
			if !slices.Contains(group, m) {
				flows = append(flows, both(inside, m)...)
			}
		}
	}
	return flows
}

// cut blocks the given flows. In one of three cases, connections are reset instead of hanging.
func (s *injection) cut(flows []simnet.Flow) { s.w.net.Cut(s.rng.IntN(3) == 0, flows...) }

func (s *injection) randomFlows() (out []simnet.Flow) {
	for _, a := range s.w.machines {
		for _, b := range s.w.machines {
			if a != b && s.rng.IntN(5) < 2 {
				out = append(out, flow(a, b))
			}
		}
	}
	return out
}

// slow adds latency to random flows. That also models packet loss, because a retransmitted packet
// arrives late.
func (s *injection) slow() {
	delays := map[simnet.Flow]time.Duration{}
	for _, f := range s.randomFlows() {
		delays[f] = time.Millisecond + upTo(s.rng, 250*time.Millisecond)
	}
	s.w.net.SetLatency(delays)
}

// transfer transfers leadership repeatedly. In half of the cases it also partitions the network.
func (s *injection) transfer() {
	cuts := s.rng.IntN(2) == 0
	for start := time.Now(); time.Since(start) < s.duration; {
		if cuts && s.rng.IntN(3) == 0 {
			s.cut(s.randomFlows())
		}
		for _, m := range s.w.machines {
			_ = m.use(func(p *process) error {
				if !p.cluster.Roster.IsLeader() {
					return nil
				}
				ctx, cancel := context.WithTimeout(context.Background(), time.Second)
				defer cancel()
				return p.cluster.Failover.TransferLeadership(ctx, "")
			})
		}
		sleepUpTo(s.rng, 500*time.Millisecond)
	}
	s.duration = 0
}

// wipe replaces the disk of a node with an empty one, and keeps the node ID. It first waits until
// the other two nodes have all data.
func (s *injection) wipe() {
	s.w.repair()
	s.w.awaitHealthy()
	m := s.randomMachine()
	m.kill(false)
	s.w.giveEmptyDisk(m)
}

// replace starts a node with a new ID on one machine, and removes the old node from the cluster.
func (s *injection) replace() {
	s.w.repair()
	s.w.awaitHealthy()
	m := s.randomMachine()
	old := m.id
	m.kill(false)
	s.w.nodeCount++
	// M.starts keeps counting, because readers use it to detect restarts.
	m.id, m.bootstrapExpect = fmt.Sprintf("n%d", s.w.nodeCount), 1
	s.w.giveEmptyDisk(m)
	for start := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		err := s.w.machines[s.rng.IntN(len(s.w.machines))].use(func(p *process) error {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			_, err := p.cluster.Membership.RemovePeer(ctx, old)
			return err
		})
		if err == nil {
			return
		}
		if time.Since(start) > recoveryTimeout {
			s.w.Fatalf("failed to remove %s: %v", old, err)
		}
	}
}

// queryOfDeath sends a query to each node in turn, as a load balancer would, and kills every node
// that accepts it. After two crashes, the third node must have quarantined the query.
func (s *injection) queryOfDeath() {
	s.w.repair()
	s.w.awaitHealthy()
	// Nodes stay ready through a short partition, but need working connections to announce the query.
	time.Sleep(cluster.DefaultElectionTimeout)
	query, dead := fmt.Sprintf("deadly %s", time.Now()), 0
	for _, m := range s.w.machines {
		err := m.use(func(p *process) error {
			_, err := p.suspects.Begin(context.Background(), quarantine.Read, query)
			return err
		})
		if err == nil {
			m.kill(false)
			dead++
		}
	}
	if dead != 2 {
		s.w.Errorf("the query crashed %d nodes, want 2", dead)
	}
}

// giveEmptyDisk assigns an empty data directory to a machine that is down.
func (w *world) giveEmptyDisk(m *machine) {
	m.dir = filepath.Join(w.dir, fmt.Sprintf("%s-%d", m.id, m.starts+1))
	for _, err := range []error{os.RemoveAll(m.dir), os.Mkdir(m.dir, 0o755)} {
		if err != nil {
			w.Fatal(err)
		}
	}
}
