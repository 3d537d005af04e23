// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"errors"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// This file has the steps of the walks in which the link between two nodes is broken.

const (
	// maxLinkElections allows for a handover to a node that reaches all others, and for one failed try.
	maxLinkElections = 2
	// pastHolds is longer than a node stays unfit to lead after its link has caused a handover.
	pastHolds = 2 * time.Hour
)

// brokenLink has the flows that do not work between two nodes.
type brokenLink struct {
	ends           []*machine
	hanging, reset []simnet.Flow
	term           uint64 // The Raft term when it broke.
}

// stepsWithBrokenLink breaks a link, which may flap at first. Both of its ends must soon serve again.
func (r *walk) stepsWithBrokenLink() bool {
	if !r.canLoseNode() || r.corruption != nil {
		return false
	}
	p := r.usuallyLeader()
	r.breakLink(p.m, r.otherThan(p).m)
	for range pick(r.random, 0, 0, 3) {
		r.flapLink()
	}
	r.await(func() (err error) {
		for _, p := range r.runningNodes() {
			err = errors.Join(err, p.commit(time.Second), p.cluster.Ready())
		}
		return err
	})
	r.check()
	r.takeSteps(r.random.IntN(4), r.dataSteps())
	r.repairLink()
	return true
}

func (r *walk) breakLink(a, b *machine) {
	r.link = &brokenLink{ends: []*machine{a, b}, term: r.term()}
	switch r.random.IntN(4) {
	case 0:
		r.link.reset = both(a, b)
	case 1:
		r.link.hanging = []simnet.Flow{pick(r.random, both(a, b)...)}
	default:
		r.link.hanging = both(a, b)
	}
	r.announce("break a link (hanging: %v, reset: %v)", r.link.hanging, r.link.reset)
	r.updateNetwork()
}

// fullyConnectedNodes returns runningNodes without the ends of a broken link.
func (r *walk) fullyConnectedNodes() []*process {
	return slices.DeleteFunc(r.runningNodes(), func(p *process) bool { return r.link != nil && slices.Contains(r.link.ends, p.m) })
}

// flapLink leaves the link broken for a while, and then lets it work for a while.
func (r *walk) flapLink() {
	link := r.link
	down, up := upTo(r.random, 25*time.Second), upTo(r.random, 5*time.Second)
	r.announce("after %s, the link works for %s", down.Round(time.Millisecond), up.Round(time.Millisecond))
	time.Sleep(down)
	r.link = nil
	r.updateNetwork()
	time.Sleep(up)
	r.link = link
	r.updateNetwork()
}

// repairLink ends the fault, and checks that it has caused no series of elections.
func (r *walk) repairLink() {
	elections := r.term() - r.link.term
	r.announce("repair the link after %d elections", elections)
	if elections > maxLinkElections {
		r.Fatalf("one broken link has caused %d elections", elections)
	}
	r.link = nil
	r.updateNetwork()
	r.writeFor(pastHolds)
}
