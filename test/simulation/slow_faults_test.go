// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

const (
	// slowFaultOdds is the number of other faults per slow fault, on average.
	slowFaultOdds = 6
	slowestFsync  = 500 * time.Millisecond
	// packetLimit lets heartbeats, TLS handshakes and scrapes pass, but not the entry of appendLarge.
	packetLimit = 8500
)

// slowFaults make nodes slow or stall their connections, without any error that would tell.
var slowFaults = []fault{
	{"slow disks", 3, func(s *injection) {
		latency := upTo(s.rng, slowestFsync)
		s.all(func(m *machine) { m.writeLatency.Store(int64(latency)) })
	}},
	{"disk pause", 2, func(s *injection) { s.randomMachine().pauseDisk(s.duration) }},
	{"pause of all disks", 2, func(s *injection) { s.all(func(m *machine) { m.pauseDisk(s.duration) }) }},
	{"starved CPU", 3, func(s *injection) { s.starve(s.randomMachine()) }},
	{"all CPUs starved", 3, func(s *injection) { s.starve(s.w.machines...) }},
	{"large packets from a node vanish", 3, func(s *injection) { s.dropLargePackets(s.w.flowsFrom(s.randomMachine())) }},
	{"large packets to a node vanish", 3, func(s *injection) { s.dropLargePackets(s.w.flowsTo(s.randomMachine())) }},
	{"forgotten connections", 4, func(s *injection) { s.w.net.Forget(s.randomFlows()...) }},
}

// awaitDisk takes as long as a write to the Raft log.
func (m *machine) awaitDisk() {
	time.Sleep(time.Until(time.Unix(0, m.diskResumes.Load())))
	time.Sleep(500*time.Microsecond + time.Duration(m.writeLatency.Load()))
}

func (m *machine) pauseDisk(d time.Duration) { m.diskResumes.Store(time.Now().Add(d).UnixNano()) }

// pauseProcess stops the network I/O of the node for d. Its timers keep running, because all
// nodes share the simulated clock. Unlike a real process, it cannot tell that it was paused.
func (m *machine) pauseProcess(d time.Duration) {
	if p := m.running.Load(); p != nil {
		p.host.Pause(d)
	}
}

// starve lets the nodes run only for moments, between pauses of up to a second. It returns after d.
func starve(rng *rand.Rand, d time.Duration, machines ...*machine) {
	const slice = 50 * time.Millisecond
	next := make([]time.Time, len(machines))
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(slice) {
		for i, m := range machines {
			if !time.Now().Before(next[i]) {
				length := min(upTo(rng, time.Second), time.Until(end))
				m.pauseProcess(length)
				next[i] = time.Now().Add(length + slice)
			}
		}
	}
}

func (s *injection) starve(machines ...*machine) {
	starve(s.rng, s.duration, machines...)
	s.duration = 0
}

// dropLargePackets also sends a large write to each node, so that replication stalls while the
// heartbeats get through.
func (s *injection) dropLargePackets(flows []simnet.Flow) {
	s.w.net.SetPacketLimit(packetLimit, flows...)
	s.all(func(m *machine) { s.w.background.Go(func() { _ = m.appendLarge(clientTimeout) }) })
}

// appendLarge writes a sample whose log entry exceeds packetLimit. A new TLS connection starts with
// small records, which would carry an entry of almost five times that size.
func (m *machine) appendLarge(timeout time.Duration) error {
	return m.use(func(p *process) error {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		b, now := p.fsm.NewBatch(), time.Now()
		defer b.Release()
		// The series is new, because the entry would omit the labels of a known one.
		b.Series(labels.FromStrings("__name__", "large", "padding", fmt.Sprint(m.ip, now.UnixNano(), strings.Repeat("x", 8*packetLimit))))
		b.Add(storage.Sample{T: now.UnixMilli(), V: 1})
		_, err := b.Commit(ctx, p.cluster.Requests)
		return err
	})
}

// flowsFrom returns the flows from the given machines to all others.
func (w *world) flowsFrom(machines ...*machine) (flows []simnet.Flow) {
	for _, from := range machines {
		for _, to := range w.machines {
			if to != from {
				flows = append(flows, flow(from, to))
			}
		}
	}
	return flows
}

// flowsTo returns the flows from all other machines to m.
func (w *world) flowsTo(m *machine) []simnet.Flow {
	flows := w.flowsFrom(m)
	for i, f := range flows {
		flows[i] = simnet.Flow{From: f.To, To: f.From}
	}
	return flows
}
