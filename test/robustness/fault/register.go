// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"math"
	"slices"
	"sync"

	"github.com/deucaliondb/deucalion/test/testkit/linear"
)

// register is one series and the history of the operations on it.
type register struct {
	number int
	base   int64 // base timestamp in milliseconds
	sent   int64 // largest value sent; protected by Registers.mu

	mu      sync.Mutex // protects the fields below
	ops     []linear.Operation
	unknown []linear.Operation // writes with an unknown outcome
	acks    []ackPoint         // sorted by time
}

// ackPoint records that max became the largest acknowledged value at the time at, in nanoseconds
// since the start of the workload.
type ackPoint struct{ at, max int64 }

func (g *register) recordWrite(id int, v, call, end int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ops = append(g.ops, linear.Operation{Client: id, Write: v, Call: call, Return: end})
	top := v
	if n := len(g.acks); n > 0 {
		top = max(top, g.acks[n-1].max)
	}
	g.acks = append(g.acks, ackPoint{end, top})
}

func (g *register) recordUnknownWrite(id int, v, call int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.unknown = append(g.unknown, linear.Operation{Client: id, Write: v, Call: call, Return: math.MaxInt64})
}

func (g *register) recordRead(id int, got, call, end int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ops = append(g.ops, linear.Operation{Client: id, Read: got, Call: call, Return: end})
}

// ackedAt returns the largest value acknowledged by time t, in nanoseconds since the start of the
// workload.
func (g *register) ackedAt(t int64) int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	i, _ := slices.BinarySearchFunc(g.acks, t, func(a ackPoint, t int64) int {
		if a.at <= t {
			return -1
		}
		return 1
	})
	if i == 0 {
		return 0
	}
	return g.acks[i-1].max
}

// attempted returns the largest value that any writer has sent.
func (g *register) attempted(r *Registers) int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return g.sent
}

// history returns the operations to check. It includes a write with an unknown outcome only if a
// read returned its value.
func (g *register) history() []linear.Operation {
	g.mu.Lock()
	defer g.mu.Unlock()
	seen := map[int64]bool{}
	for _, op := range g.ops {
		seen[op.Read] = true
	}
	out := slices.Clone(g.ops)
	for _, op := range g.unknown {
		if seen[op.Write] {
			out = append(out, op)
		}
	}
	return out
}

// Check checks the histories for linearizability and returns all findings of the workload. It must
// be called after Stop.
func (r *Registers) Check() []string {
	for _, g := range append(r.old, r.current) {
		history := g.history()
		if err := linear.Check(history); err != nil {
			r.findf("register %d: %v", g.number, err)
		} else {
			r.counts.Judged += len(history)
		}
	}
	return r.findings
}

// violated reports whether the workload already has a finding.
func (r *Registers) violated() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.findings) > 0
}

// Failed returns the number of failed reads through the load balancer, and the last error.
func (r *Registers) Failed() (n int, why string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.counts.BalancerErrs, r.failed
}

// Counts returns the current operation counts.
func (r *Registers) Counts() RegisterCounts {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.counts
}
