// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// probeInterval is the time between two reads from a deposed leader.
const probeInterval = time.Second

// deposingFaults returns the partitions with which every run begins. They last until they have had
// all Effects, so these depend neither on the seed nor on the speed of the machine.
func deposingFaults() []Fault {
	return []Fault{
		// The followers take refused connections for an exit, and elect a successor at once. Until
		// its lease expires, the former leader still believes that it leads.
		{Name: "leader refuses its peers until it is an island", Weight: 1, Do: depose((*Node).refuse)},
		{Name: "leader cut off until it is an island", Weight: 1, Do: depose(func(n *Node, peers []*Node) error {
			return n.drop(peers, 1, in, out)
		})},
	}
}

// depose returns a Fault.Do function that separates the leader from its peers with cut.
func depose(cut func(leader *Node, peers []*Node) error) func(context.Context, *Nemesis) (string, error) {
	return func(ctx context.Context, n *Nemesis) (string, error) {
		t := n.System.timeouts
		ctx, cancel := context.WithTimeout(ctx, t.election+t.island+t.staleness+readyTimeout)
		defer cancel()
		before, err := awaitLeader(ctx, n.System.Nodes, 0)
		if err != nil {
			return "", err
		}
		var reads sync.WaitGroup
		defer reads.Wait() // Reads that outlast the partition must be linearizable too.
		err = cut(before.leader, n.System.others(before.leader))
		if err == nil {
			err = n.probeDeposed(ctx, before, &reads)
		}
		return before.leader.Name, errors.Join(err, before.leader.flush())
	}
}

// awaitLeader waits until one of the nodes leads a term after the given one, and none is an island.
func awaitLeader(ctx context.Context, nodes []*Node, term float64) (observation, error) {
	for {
		o, err := observe(ctx, nodes...)
		if err != nil {
			return o, fmt.Errorf("wait for a leader among %s: %w", names(nodes...), err)
		}
		if o.term > term && o.islands == 0 {
			return o, nil
		}
		pause(ctx, observeInterval)
	}
}

// probeDeposed writes through the successor of a partitioned leader. It then reads from the former
// leader, until that node is an island and too stale for bounded reads. It gives up at the first
// wrong result, because a node that believes itself current may never become an island.
func (n *Nemesis) probeDeposed(ctx context.Context, before observation, reads *sync.WaitGroup) error {
	after, err := awaitLeader(ctx, n.System.others(before.leader), before.term)
	if err != nil {
		return err
	}
	n.effects.add(after.since(before))
	reg, err := n.registers.writeThrough(ctx, after.leader)
	if err != nil {
		return fmt.Errorf("write through the new leader %s: %w", after.leader.Name, err)
	}
	written := time.Now()

	deposed := before.leader.Client()
	defer deposed.Close()
	var responses atomic.Int64
	for !n.registers.violated() {
		// The reads overlap, because a correct node waits for a leader before it rejects one.
		reads.Go(func() {
			err := n.registers.readLinearizable(ctx, readyTimeout, probeClient, reg, deposed)
			if err == nil || errors.Is(err, client.ErrStatus) {
				responses.Add(1)
			}
		})
		pause(ctx, probeInterval)
		o, err := observe(ctx, before.leader)
		if err != nil {
			return fmt.Errorf("wait for the deposed leader to become an island and respond to a read (%d responses): %w", responses.Load(), err)
		}
		tooStale := time.Since(written) > n.System.timeouts.staleness
		if o.islands > 0 && responses.Load() > 0 && tooStale {
			n.registers.readBounded(ctx, readyTimeout, reg, deposed)
			n.effects.add(Effects{Islands: o.islands, DeposedReads: int(responses.Load())})
			break
		}
	}
	return nil
}
