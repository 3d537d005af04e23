// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"context"
	"errors"
	"fmt"
	"strings"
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
	err := n.holdPartition(ctx, n.System.others(node))
	return errors.Join(err, node.host.Plug())
}

func isolate(chains ...chain) func(context.Context, *Nemesis, *Node) error {
	return func(ctx context.Context, n *Nemesis, node *Node) error {
		return n.partition(ctx, func() error { return node.drop(n.System.others(node), 1, chains...) })
	}
}

func cutFromOne(ctx context.Context, n *Nemesis) (string, error) {
	leader, followers, err := n.roles(ctx)
	if err != nil {
		return "", err
	}
	err = n.partition(ctx, func() error { return leader.drop(followers[:1], 1, in, out) })
	return leader.Name + " from " + followers[0].Name, err
}

func cutAll(ctx context.Context, n *Nemesis) (string, error) {
	return names(n.System.Nodes...), n.partition(ctx, func() (err error) {
		for _, node := range n.System.Nodes {
			err = errors.Join(err, node.drop(n.System.others(node), 1, in))
		}
		return err
	})
}

func losePackets(ctx context.Context, n *Nemesis, node *Node) error {
	share := 0.2 + 0.4*n.rng.Float64()
	return n.partition(ctx, func() error { return node.drop(n.System.others(node), share, in, out) })
}

// partition adds iptables rules with cut, and removes them after a random time.
func (n *Nemesis) partition(ctx context.Context, cut func() error) error {
	err := cut()
	if err == nil {
		err = n.holdPartition(ctx, n.System.Nodes)
	}
	for _, node := range n.System.Nodes {
		err = errors.Join(err, node.flush())
	}
	return err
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

// drop makes a node drop the given fraction of the packets from (in) or to (out) the peers.
func (n *Node) drop(peers []*Node, share float64, chains ...chain) error {
	for _, c := range chains {
		direction := "-s"
		if c == out {
			direction = "-d"
		}
		rule := []string{"-A", string(c), direction, addresses(peers), "-j", "DROP"}
		if share < 1 {
			rule = append(rule, "-m", "statistic", "--mode", "random", "--probability", fmt.Sprint(share))
		}
		if err := n.host.Filter(rule...); err != nil {
			return err
		}
	}
	return nil
}

// refuse makes a node reset the TCP connections of the peers, and drop their other packets.
func (n *Node) refuse(peers []*Node) error {
	err := n.host.Filter("-A", string(in), "-s", addresses(peers), "-p", "tcp", "-j", "REJECT", "--reject-with", "tcp-reset")
	if err != nil {
		return err
	}
	return n.drop(peers, 1, in)
}

// addresses returns the addresses of the nodes as a list for iptables.
func addresses(nodes []*Node) string {
	list := make([]string, len(nodes))
	for i, n := range nodes {
		list[i] = n.host.Addr
	}
	return strings.Join(list, ",")
}

// flush removes a node's iptables rules. It also works while the node is down, because the network
// namespace outlives the process.
func (n *Node) flush() error { return n.host.Filter("-F") }
