// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// readyTimeout limits how long the nodes may take to recover from a fault.
const readyTimeout = 90 * time.Second

// Fault is a kind of fault.
type Fault struct {
	// Name identifies the fault in reports and in DEUCALION_FAULT_ONLY.
	Name string
	// Weight is the relative frequency of the fault.
	Weight int
	// Possible reports whether the fault can be injected into a system. Nil means always.
	Possible func(*System) bool
	// Do injects the fault into nodes that the nemesis picks and then reverts it, except that it
	// does not restart stopped nodes. It returns a description of the affected nodes.
	Do func(ctx context.Context, n *Nemesis) (string, error)
}

// Faults returns all kinds of fault.
func Faults() []Fault {
	return slices.Concat(deposingFaults(), processFaults(), networkFaults(), diskFaults(), clockFaults(), memberFaults())
}

// Nemesis injects faults into a system, one at a time.
type Nemesis struct {
	System *System

	rng     *rand.Rand
	kinds   []Fault
	opening []Fault // the faults that remain to be injected before the random ones
	deck    []Fault
	dealt   bool // whether the first deck has been dealt

	registers *Registers // the workload of the current epoch
	effects   Effects    // of the current fault
}

// NewNemesis returns a nemesis that deposes the leader, and then injects those of the given faults
// that the system supports.
func NewNemesis(s *System, faults []Fault, seed uint64) (*Nemesis, error) {
	n := &Nemesis{System: s, opening: deposingFaults(), rng: rand.New(rand.NewPCG(seed, 0))}
	for _, f := range faults {
		if f.Possible == nil || f.Possible(s) {
			n.kinds = append(n.kinds, f)
		}
	}
	if len(n.kinds) == 0 && len(faults) > 0 {
		return nil, errors.New("the system supports none of the selected faults")
	}
	return n, nil
}

// Next returns the next fault. After the opening, faults are drawn from a shuffled deck that is
// refilled when it is empty. The first deck has one card of each kind, so that a short run covers
// all kinds. Later decks have Weight cards of each kind.
func (n *Nemesis) Next() Fault {
	if len(n.opening) > 0 {
		f := n.opening[0]
		n.opening = n.opening[1:]
		return f
	}
	if len(n.deck) == 0 {
		for _, f := range n.kinds {
			cards := 1
			if n.dealt {
				cards = f.Weight
			}
			for range cards {
				n.deck = append(n.deck, f)
			}
		}
		n.dealt = true
		n.rng.Shuffle(len(n.deck), func(i, j int) { n.deck[i], n.deck[j] = n.deck[j], n.deck[i] })
	}
	f := n.deck[0]
	n.deck = n.deck[1:]
	return f
}

// Heal starts the nodes that are not running and waits until all nodes are ready.
func (n *Nemesis) Heal(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for _, node := range n.System.Nodes {
		if err := node.start(); err != nil {
			return err
		}
	}
	for _, node := range n.System.Nodes {
		if err := n.await(ctx, node); err != nil {
			return err
		}
	}
	return nil
}

func (n *Node) start() error {
	if n.Running() {
		return nil
	}
	if n.clock == "" {
		return n.Start()
	}
	return n.Start(framework.ClockEnv + "=" + n.clock)
}

// await waits until a node is ready. It restarts the node if it exits, because a disk fault may
// take effect late.
func (n *Nemesis) await(ctx context.Context, node *Node) error {
	cl := node.Client()
	defer cl.Close()
	err := local.Poll(ctx, func(ctx context.Context) error {
		if err := node.start(); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		resp, err := cl.Do(ctx, http.MethodGet, "/-/ready", nil, nil)
		if err != nil {
			return err
		}
		return resp.Err()
	})
	if err != nil {
		return fmt.Errorf("%s: not ready: %w", node.Name, err)
	}
	return nil
}

// hold keeps a fault in effect by sleeping for a random duration between from and to.
func (n *Nemesis) hold(ctx context.Context, from, to time.Duration) {
	pause(ctx, between(n.rng, from, to))
}

// holdOutage keeps a fault in effect for a random time that may outlast the nodes' timeouts.
func (n *Nemesis) holdOutage(ctx context.Context) { pause(ctx, n.System.timeouts.outage(n.rng)) }

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// any returns a random node.
func (n *Nemesis) any() *Node { return n.System.Nodes[n.rng.IntN(len(n.System.Nodes))] }

// victim returns the leader half of the time, and a random follower otherwise.
func (n *Nemesis) victim(ctx context.Context) (*Node, error) {
	leader, followers, err := n.roles(ctx)
	if err != nil {
		return nil, err
	}
	if n.rng.IntN(2) == 0 {
		return leader, nil
	}
	return followers[0], nil
}

// roles returns the leader and the followers, which are in random order.
func (n *Nemesis) roles(ctx context.Context) (leader *Node, followers []*Node, err error) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	err = local.Poll(ctx, func(ctx context.Context) error {
		leader, err = n.System.Leader(ctx)
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	for _, node := range n.System.Nodes {
		if node != leader {
			followers = append(followers, node)
		}
	}
	n.rng.Shuffle(len(followers), func(i, j int) { followers[i], followers[j] = followers[j], followers[i] })
	return leader, followers, nil
}

var errNoLeader = errors.New("no leader")

// Leader returns the leader, or an error unless all nodes agree on it.
func (s *System) Leader(ctx context.Context) (*Node, error) {
	var leader *Node
	for _, node := range s.Nodes {
		status, err := node.status(ctx)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", node.Name, err)
		}
		i := slices.IndexFunc(s.Nodes, func(n *Node) bool { return n.Name == status.Leader })
		if i < 0 || leader != nil && leader != s.Nodes[i] {
			return nil, fmt.Errorf("%w: %s reports leader %q", errNoLeader, node.Name, status.Leader)
		}
		leader = s.Nodes[i]
	}
	return leader, nil
}

// status is the subset of the /api/v1/cluster response that the nemesis uses.
type status struct {
	Leader string   `json:"leader"`
	Nodes  []member `json:"nodes"`
}

type member struct {
	ID    string `json:"id"`
	Voter bool   `json:"voter"`
}

func (n *Node) status(ctx context.Context) (status, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	cl := n.Client().At(client.Local)
	defer cl.Close()
	var out status
	err := cl.Data(ctx, "/api/v1/cluster", nil, &out)
	return out, err
}

func names(nodes ...*Node) string {
	out := make([]string, len(nodes))
	for i, n := range nodes {
		out[i] = n.Name
	}
	return strings.Join(out, " ")
}
