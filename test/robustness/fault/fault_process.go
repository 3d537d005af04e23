// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"context"
	"errors"
	"syscall"
	"time"
)

// processFaults returns the faults that kill, freeze or stop processes.
func processFaults() []Fault {
	return []Fault{
		{Name: "kill -9", Weight: 4, Do: onOneNode(kill)},
		{Name: "kill -9 of two nodes", Weight: 2, Do: killTwo},
		{Name: "kill -9 of all nodes", Weight: 2, Do: killAll},
		{Name: "frozen process", Weight: 3, Do: onOneNode(freeze)},
		{Name: "stutter (SIGSTOP and SIGCONT in turns)", Weight: 1, Do: onOneNode(stutter)},
		{Name: "graceful stop", Weight: 2, Do: onOneNode(stop)},
		{Name: "rolling restart", Weight: 1, Do: rollingRestart},
	}
}

// onOneNode turns an action on a single node into a Fault.Do function. It picks the leader half of
// the time.
func onOneNode(do func(context.Context, *Nemesis, *Node) error) func(context.Context, *Nemesis) (string, error) {
	return func(ctx context.Context, n *Nemesis) (string, error) {
		node, err := n.victim(ctx)
		if err != nil {
			return "", err
		}
		return node.Name, do(ctx, n, node)
	}
}

// kill kills a node. The node either stays down for a whole election or returns during one.
func kill(ctx context.Context, n *Nemesis, node *Node) error {
	if err := node.Kill(); err != nil {
		return err
	}
	n.hold(ctx, 100*time.Millisecond, n.System.timeouts.election)
	return nil
}

func killTwo(ctx context.Context, n *Nemesis) (string, error) {
	spared := n.any()
	var dead []*Node
	for _, node := range n.System.Nodes {
		if node != spared {
			dead = append(dead, node)
		}
	}
	err := killAtOnce(dead)
	n.holdOutage(ctx)
	return names(dead...), err
}

func killAll(ctx context.Context, n *Nemesis) (string, error) {
	err := killAtOnce(n.System.Nodes)
	n.hold(ctx, 100*time.Millisecond, time.Second)
	return names(n.System.Nodes...), err
}

func killAtOnce(nodes []*Node) error {
	errs := make(chan error, len(nodes))
	for _, node := range nodes {
		go func() { errs <- node.Kill() }()
	}
	var all []error
	for range nodes {
		all = append(all, <-errs)
	}
	return errors.Join(all...)
}

// freeze suspends a process for a random time, which may or may not be long enough for an election.
func freeze(ctx context.Context, n *Nemesis, node *Node) error {
	if err := node.Pause(); err != nil {
		return err
	}
	n.holdOutage(ctx)
	return node.Resume()
}

// stutter lets a process run only in short bursts, as on a machine that is out of memory or CPU.
func stutter(ctx context.Context, n *Nemesis, node *Node) error {
	for range 10 {
		if err := node.signal(syscall.SIGSTOP); err != nil {
			return err
		}
		n.hold(ctx, 100*time.Millisecond, 500*time.Millisecond)
		if err := node.signal(syscall.SIGCONT); err != nil {
			return err
		}
		n.hold(ctx, 10*time.Millisecond, 100*time.Millisecond)
	}
	return nil
}

func (n *Node) signal(sig syscall.Signal) error {
	pid := n.PID()
	if pid == 0 {
		return nil
	}
	if err := syscall.Kill(pid, sig); !errors.Is(err, syscall.ESRCH) { // The process may have exited.
		return err
	}
	return nil
}

func stop(ctx context.Context, n *Nemesis, node *Node) error {
	if err := node.Stop(); err != nil {
		return err
	}
	n.hold(ctx, 10*time.Millisecond, 2*time.Second)
	return nil
}

// rollingRestart restarts the nodes one at a time, as an upgrade does.
func rollingRestart(ctx context.Context, n *Nemesis) (string, error) {
	for _, node := range n.System.Nodes {
		if err := node.Stop(); err != nil {
			return "", err
		}
		if err := n.Heal(ctx); err != nil {
			return "", err
		}
	}
	return "all, one at a time", nil
}
