// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// chain is an iptables chain of a node.
type chain string

const (
	in  chain = "INPUT"
	out chain = "OUTPUT"
)

// networkFaults returns the faults that drop packets between nodes. Clients can still reach every
// node, unless the node is unplugged.
func networkFaults() []Fault {
	return []Fault{
		{Name: "node unplugged", Weight: 3, Do: onOneNode(unplug)},
		{Name: "node cut off from its peers", Weight: 3, Do: onOneNode(isolate(in, out))},
		{Name: "one-way cut: a node hears nobody", Weight: 2, Do: onOneNode(isolate(in))},
		{Name: "one-way cut: nobody hears a node", Weight: 2, Do: onOneNode(isolate(out))},
		{Name: "leader cut from one follower", Weight: 2, Do: cutFromOne},
		{Name: "all cut from all", Weight: 1, Do: cutAll},
		{Name: "packet loss of 20 to 60 %", Weight: 2, Do: onOneNode(losePackets)},
	}
}

func unplug(ctx context.Context, n *Nemesis, node *Node) error {
	if err := node.host.Unplug(); err != nil {
		return err
	}
	n.hold(ctx, 500*time.Millisecond, 5*time.Second)
	return node.host.Plug()
}

func isolate(chains ...chain) func(context.Context, *Nemesis, *Node) error {
	return func(ctx context.Context, n *Nemesis, node *Node) error {
		var errs []error
		for _, peer := range n.System.others(node) {
			errs = append(errs, node.drop(peer, 1, chains...))
		}
		if err := errors.Join(errs...); err == nil {
			n.hold(ctx, 500*time.Millisecond, 5*time.Second)
		}
		return errors.Join(append(errs, node.flush())...)
	}
}

func cutFromOne(ctx context.Context, n *Nemesis) (string, error) {
	leader, followers, err := n.roles(ctx)
	if err != nil {
		return "", err
	}
	if err = leader.drop(followers[0], 1, in, out); err == nil {
		n.hold(ctx, 500*time.Millisecond, 5*time.Second)
	}
	return leader.Name + " from " + followers[0].Name, errors.Join(err, leader.flush())
}

func cutAll(ctx context.Context, n *Nemesis) (string, error) {
	var errs []error
	for _, node := range n.System.Nodes {
		for _, peer := range n.System.others(node) {
			errs = append(errs, node.drop(peer, 1, in))
		}
	}
	n.hold(ctx, 500*time.Millisecond, 3*time.Second)
	for _, node := range n.System.Nodes {
		errs = append(errs, node.flush())
	}
	return names(n.System.Nodes...), errors.Join(errs...)
}

func losePackets(ctx context.Context, n *Nemesis, node *Node) error {
	share := 0.2 + 0.4*n.rng.Float64()
	var errs []error
	for _, peer := range n.System.others(node) {
		errs = append(errs, node.drop(peer, share, in, out))
	}
	n.hold(ctx, time.Second, 5*time.Second)
	return errors.Join(append(errs, node.flush())...)
}

// others returns all members except node.
func (s *System) others(node *Node) (out []*Node) {
	for _, n := range s.Nodes {
		if n != node {
			out = append(out, n)
		}
	}
	return out
}

// drop makes a node drop the given fraction of the packets from (in) or to (out) a peer.
func (n *Node) drop(peer *Node, share float64, chains ...chain) error {
	for _, c := range chains {
		direction := "-s"
		if c == out {
			direction = "-d"
		}
		rule := []string{"-A", string(c), direction, peer.host.Addr, "-j", "DROP"}
		if share < 1 {
			rule = append(rule, "-m", "statistic", "--mode", "random", "--probability", fmt.Sprint(share))
		}
		if err := n.host.Filter(rule...); err != nil {
			return err
		}
	}
	return nil
}

// flush removes a node's iptables rules. It also works while the node is down, because the network
// namespace outlives the process.
func (n *Node) flush() error { return n.host.Filter("-F") }
