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
	"time"

	"github.com/deucaliondb/deucalion/cluster/suspects"
	"github.com/deucaliondb/deucalion/internal/testkit/simnet"
)

// fault breaks something. What it breaks is mended afterwards, and who is down is started.
type fault struct {
	name   string
	weight int
	do     func(s *stroke)
}

var faults = []fault{
	{"leader cut off", 12, func(s *stroke) { s.cut(append(both(s.leader, s.rest[0]), both(s.leader, s.rest[1])...)) }},
	{"leader cut off from a follower", 6, func(s *stroke) { s.cut(both(s.leader, s.rest[0])) }},
	{"leader is not heard", 6, func(s *stroke) { s.cut([]simnet.Flow{flow(s.leader, s.rest[0]), flow(s.leader, s.rest[1])}) }},
	{"leader hears nothing", 6, func(s *stroke) { s.cut([]simnet.Flow{flow(s.rest[0], s.leader), flow(s.rest[1], s.leader)}) }},
	{"follower cut off", 6, func(s *stroke) { s.cut(append(both(s.leader, s.rest[0]), both(s.rest[0], s.rest[1])...)) }},
	{"random cuts", 8, func(s *stroke) { s.cut(s.flows()) }},
	{"slow network", 6, (*stroke).slow},
	{"transfers", 6, (*stroke).transfer},
	{"stop", 6, func(s *stroke) { s.any().stop() }},
	{"kill", 12, func(s *stroke) { s.any().kill(false) }},
	{"kill behind a cut", 4, func(s *stroke) { s.cut(s.flows()); s.any().kill(false) }},
	{"power loss", 6, func(s *stroke) { s.any().kill(true) }},
	{"power loss of all", 3, func(s *stroke) { s.all(func(m *machine) { m.kill(true) }) }},
	{"slow disk", 5, func(s *stroke) { s.any().lag.Store(int64(upTo(s.rng, 400*time.Millisecond))) }},
	{"full disk", 3, func(s *stroke) { s.any().full.Store(true) }},
	{"all disks full", 1, func(s *stroke) {
		s.w.noRoom = append(s.w.noRoom, time.Now())
		s.all(func(m *machine) { m.full.Store(true) })
	}},
	{"clock jump", 4, func(s *stroke) { s.any().ahead.Store(int64(upTo(s.rng, 4*time.Minute) - 2*time.Minute)) }},
	{"long absence", 1, func(s *stroke) {
		s.w.awaitWell() // while an empty disk is filled, the cluster can spare no other node
		s.any().kill(false)
		s.hold = 4 * time.Minute
	}},
	{"lost disk", 2, (*stroke).wipe},
	{"replaced machine", 2, (*stroke).replace},
	{"query of death", 3, (*stroke).deadly},
}

// outages leave nodes without a majority for minutes. They have lives of their own, see TestOutages: if the only node that went on by
// itself loses its disk afterwards, say, its samples are gone.
var outages = []fault{
	{"lost majority", 2, func(s *stroke) {
		s.alone = true
		s.leader.kill(false)
		s.rest[0].kill(s.rng.IntN(2) == 0)
		s.hold = 30*time.Second + upTo(s.rng, 4*time.Minute)
	}},
	{"all isolated", 2, func(s *stroke) {
		s.alone = true
		s.cut(append(append(both(s.leader, s.rest[0]), both(s.leader, s.rest[1])...), both(s.rest[0], s.rest[1])...))
		s.hold = 30*time.Second + upTo(s.rng, 4*time.Minute)
	}},
	{"follower cut off for long", 2, func(s *stroke) {
		s.alone = true // it may be one of two voters
		s.cut(append(both(s.leader, s.rest[0]), both(s.rest[0], s.rest[1])...))
		s.hold = 30*time.Second + upTo(s.rng, 4*time.Minute)
	}},
}

// stroke is one fault of a life.
type stroke struct {
	w      *world
	rng    *rand.Rand
	leader *machine // as far as one is known
	rest   []*machine
	hold   time.Duration // until it is over
	alone  bool          // some nodes are without a majority
}

// strike does the i-th fault of the life, and lets the nodes come to terms, mostly.
func (w *world) strike(i int) {
	s := &stroke{w: w, rng: w.rng(0, i)}
	faults := faults
	if os.Getenv(envOutages) != "" {
		faults = outages
	}
	sum := 0
	for _, f := range faults {
		sum += f.weight
	}
	dice := s.rng.IntN(sum)
	at := 0
	for ; dice >= faults[at].weight; at++ {
		dice -= faults[at].weight
	}
	s.hold = 300*time.Millisecond + upTo(s.rng, 8*time.Second)
	rest := upTo(s.rng, time.Second)
	if s.rng.IntN(3) > 0 {
		rest = upTo(s.rng, 28*time.Second)
	}
	s.roles()
	w.Logf("%s%s%d %s, leader %s", time.Now().Format(time.TimeOnly), faultMark, i, faults[at].name, s.leader.id)
	begin := time.Now()
	faults[at].do(s)
	time.Sleep(s.hold)
	if s.alone {
		w.alone = append(w.alone, begin, time.Now())
	}
	w.mend()
	time.Sleep(rest)
	w.revive()
}

// mend ends all that is broken but for processes.
func (w *world) mend() {
	w.net.Cut(false)
	w.net.Slow(nil)
	for _, m := range w.machines {
		m.lag.Store(0)
		m.full.Store(false)
		m.ahead.Store(0)
	}
	w.revive()
}

// revive starts who is down, and who wants to be started anew, as a supervisor does.
func (w *world) revive() {
	for _, m := range w.machines {
		if err := m.takeFatal(); err != nil {
			if !w.fatalIsKnown(err) {
				w.Errorf("fatal on %s: %v", m.id, err)
			}
			m.kill(false)
		}
		if m.running.Load() == nil {
			m.start()
		}
	}
}

func (s *stroke) roles() {
	at := s.rng.IntN(len(s.w.machines))
	for i, m := range s.w.machines {
		if p := m.running.Load(); p != nil && p.cluster.IsLeader() {
			at = i
		}
	}
	for i, m := range s.w.machines {
		if i != at {
			s.rest = append(s.rest, m)
		}
	}
	s.rng.Shuffle(len(s.rest), func(i, j int) { s.rest[i], s.rest[j] = s.rest[j], s.rest[i] })
	s.leader = s.w.machines[at]
}

// any is each machine as often as another.
func (s *stroke) any() *machine {
	if s.rng.IntN(3) == 0 {
		return s.leader
	}
	return s.rest[0]
}

func (s *stroke) all(f func(*machine)) {
	for _, m := range s.w.machines {
		f(m)
	}
}

func flow(a, b *machine) simnet.Flow { return simnet.Flow{From: a.id, To: b.id} }

func both(a, b *machine) []simnet.Flow { return []simnet.Flow{flow(a, b), flow(b, a)} }

// cut makes some cuts; every third time connections break rather than hang.
func (s *stroke) cut(flows []simnet.Flow) { s.w.net.Cut(s.rng.IntN(3) == 0, flows...) }

func (s *stroke) flows() (out []simnet.Flow) {
	for _, a := range s.w.machines {
		for _, b := range s.w.machines {
			if a != b && s.rng.IntN(5) < 2 {
				out = append(out, flow(a, b))
			}
		}
	}
	return out
}

// slow delays some directions; a packet that is lost and sent again comes late, too.
func (s *stroke) slow() {
	delays := map[simnet.Flow]time.Duration{}
	for _, f := range s.flows() {
		delays[f] = time.Millisecond + upTo(s.rng, 250*time.Millisecond)
	}
	s.w.net.Slow(delays)
}

// transfer hands the leadership on and on, half of the time while connections are cut.
func (s *stroke) transfer() {
	cuts := s.rng.IntN(2) == 0
	for start := time.Now(); time.Since(start) < s.hold; {
		if cuts && s.rng.IntN(3) == 0 {
			s.cut(s.flows())
		}
		for _, m := range s.w.machines {
			_ = m.use(func(p *process) error {
				if !p.cluster.IsLeader() {
					return nil
				}
				ctx, cancel := context.WithTimeout(context.Background(), time.Second)
				defer cancel()
				return p.cluster.TransferLeadership(ctx, "")
			})
		}
		sleepUpTo(s.rng, 500*time.Millisecond)
	}
	s.hold = 0
}

// wipe takes the disk of a node, which comes back with its name on an empty one. Two others must have all.
func (s *stroke) wipe() {
	s.w.mend()
	s.w.awaitWell()
	m := s.any()
	m.kill(false)
	s.w.empty(m)
}

// replace puts a new node on the machine of another one, which is removed from the cluster.
func (s *stroke) replace() {
	s.w.mend()
	s.w.awaitWell()
	m := s.any()
	old := m.id
	m.kill(false)
	s.w.born++
	m.id, m.expect = fmt.Sprintf("n%d", s.w.born), 1 // lives go on, for the readers know them by their number
	s.w.empty(m)
	for start := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		err := s.w.machines[s.rng.IntN(len(s.w.machines))].use(func(p *process) error {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			_, err := p.cluster.RemovePeer(ctx, old)
			return err
		})
		if err == nil {
			return
		}
		if time.Since(start) > wellAfter {
			s.w.Fatalf("%s cannot be removed: %v", old, err)
		}
	}
}

// deadly brings a query that ends each node which takes it to one after the other, as a balancer does. The third must know better.
func (s *stroke) deadly() {
	s.w.mend()
	s.w.awaitWell()
	query, dead := fmt.Sprintf("deadly %s", time.Now()), 0
	for _, m := range s.w.machines {
		err := m.use(func(p *process) error {
			_, err := p.suspects.Begin(context.Background(), suspects.Read, query)
			return err
		})
		if err == nil {
			m.kill(false)
			dead++
		}
	}
	if dead != 2 {
		s.w.Errorf("a query has ended %d nodes", dead)
	}
}

// empty gives a machine that is down another disk.
func (w *world) empty(m *machine) {
	m.dir = filepath.Join(w.dir, fmt.Sprintf("%s-%d", m.id, m.lives+1))
	for _, err := range []error{os.RemoveAll(m.dir), os.Mkdir(m.dir, 0o755)} {
		if err != nil {
			w.Fatal(err)
		}
	}
}
