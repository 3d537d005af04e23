// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package rolling restarts the nodes of a cluster one at a time.
//
// It only chooses the order, and waits. Whether a restart is safe is decided by the node that
// restarts; see maintenance.RestartGate.
package rolling

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster/maintenance"
	"github.com/deucaliondb/deucalion/internal/progress"
)

const (
	pollInterval = 500 * time.Millisecond
	// settleTime is how long a node must stay back before the next one restarts. The shipped load
	// balancers use it again within 2 s, and it takes a few seconds until targets count as waiting.
	settleTime = 5 * time.Second
	// patience is how long a problem that needs the operator may last, in case it is a slow poll or
	// an election.
	patience = 10 * time.Second
	// reportInterval is the time between two lines that say what the command waits for.
	reportInterval = 30 * time.Second
	// firstBusyReport is shorter, because the operator may not know that another node is away.
	firstBusyReport = 2 * time.Second
	// verifyInterval is the time between two calls of Maintenance.Verify, each of which is a login.
	verifyInterval = 5 * time.Second
)

// Node is a member of the cluster.
type Node struct {
	maintenance.RestartMember
	// Run identifies the node's process. It is empty if that is unknown at the moment.
	Run string
	// Work describes the start or the catch-up of the node, if it reports one.
	Work progress.Status
}

// Limit bounds each wait.
type Limit struct {
	Time time.Duration
	// Total is set if the user has chosen Time. Otherwise Time begins again whenever a node makes
	// progress, because a start or a catch-up can take any time.
	Total bool
}

// Cluster is the cluster to restart. Its methods must have timeouts.
type Cluster interface {
	// Nodes returns the current status of all members.
	Nodes(context.Context) ([]Node, error)
	// CheckAccess returns an error that says what is missing to restart the given nodes, if anything.
	CheckAccess(context.Context, []Node) error
	// Restart asks a node to end the run n.Run.
	Restart(ctx context.Context, n Node) error
}

// permanentError ends the command at once.
type permanentError struct{ error }

// lastingError is a problem that probably needs the operator. It ends the command after patience.
type lastingError struct{ error }

func (e permanentError) Unwrap() error { return e.error }
func (e lastingError) Unwrap() error   { return e.error }

// Maintenance is work that takes a node down. It begins once that node has admitted a restart, so it
// passes the same check of the quorum.
type Maintenance struct {
	// Doing and Done name it in the output, as in Rebooting and Rebooted.
	Doing, Done string
	// Nodes lists the IDs of the nodes. If it is empty, it stands for all.
	Nodes []string
	// Check is called for each node before any of them goes down.
	Check, Run func(ctx context.Context, id string) error
	// Verify is for work that RestartAll only begins. It returns nil once that work is complete. A
	// new run of the node does not prove that, because its supervisor or an operator may have
	// started it earlier.
	Verify func(ctx context.Context, id string) error
	// Advice replaces the usual advice for a node that has not come back.
	Advice string
}

// roll is one rolling restart.
type roll struct {
	cluster Cluster
	work    Maintenance // Its functions are nil for a plain restart.
	timeout Limit
	out     io.Writer

	// pending maps the nodes that have yet to restart to the first run in which they were seen. A
	// later run has started after this command, so it counts, whoever has caused it.
	pending   map[string]string
	restarted []string
}

// RestartAll restarts all nodes of c, and reports its progress to out. timeout limits each wait.
func RestartAll(ctx context.Context, c Cluster, timeout Limit, out io.Writer) error {
	return Maintain(ctx, c, Maintenance{Doing: "Restarting", Done: "Restarted"}, timeout, out)
}

// Maintain is like RestartAll, but does work on each node.
func Maintain(ctx context.Context, c Cluster, work Maintenance, timeout Limit, out io.Writer) error {
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return err
	}
	if err := c.CheckAccess(ctx, nodes); err != nil {
		return err
	}
	if err := maintenance.CheckRestartSize(members(nodes)); err != nil {
		return err
	}
	r := &roll{cluster: c, work: work, timeout: timeout, out: out, pending: map[string]string{}}
	if err := r.choosePending(ctx, nodes); err != nil {
		return err
	}
	for len(r.pending) > 0 {
		n, err := r.restartNext(ctx)
		if err != nil {
			return fmt.Errorf("%w\n%s\n%s", err, r.summary(), blockedAdvice)
		}
		if work.Run != nil {
			if err := work.Run(ctx, n.ID); err != nil {
				return fmt.Errorf("node %s: %w\n%s", n.ID, err, r.summary())
			}
		}
		if err := r.awaitReturn(ctx, n.ID); err != nil {
			delete(r.pending, n.ID)
			return fmt.Errorf("node %s has not come back: %w\n%s\n%s", n.ID, err, r.summary(), cmp.Or(work.Advice, failureAdvice(n)))
		}
		delete(r.pending, n.ID)
		r.restarted = append(r.restarted, n.ID)
	}
	if len(work.Nodes) > 0 {
		fmt.Fprintf(out, "%s %s.\n", work.Done, strings.Join(r.restarted, ", "))
	} else {
		fmt.Fprintf(out, "%s all %d nodes.\n", work.Done, len(r.restarted))
	}
	return nil
}

func (r *roll) choosePending(ctx context.Context, nodes []Node) error {
	for _, id := range r.work.Nodes {
		if !slices.ContainsFunc(nodes, func(n Node) bool { return n.ID == id }) {
			return fmt.Errorf("%s is not a member; \"deucalion peers\" lists the nodes", id)
		}
	}
	for _, n := range nodes {
		if len(r.work.Nodes) == 0 || slices.Contains(r.work.Nodes, n.ID) {
			r.pending[n.ID] = n.Run
		}
		if n.Disk == "critical" {
			fmt.Fprintf(r.out, "warning: node %s has no space for new samples; unless its restart changes that, writes may pause while other nodes restart\n", n.ID)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(r.pending)) {
		if r.work.Check == nil {
			break
		}
		if err := r.work.Check(ctx, id); err != nil {
			return fmt.Errorf("node %s: %w\nNothing was changed", id, err)
		}
	}
	return nil
}

// restartNext returns the next node once its restart has begun.
func (r *roll) restartNext(ctx context.Context) (next Node, _ error) {
	err := r.poll(ctx, func(nodes []Node) (err error) {
		for _, n := range nodes {
			run, isPending := r.pending[n.ID]
			// A restart that someone else has caused does not replace the maintenance.
			if isPending && (run == "" || r.work.Run != nil && n.Run != "") {
				r.pending[n.ID] = n.Run
			} else if isPending && hasEnded(run, n) {
				next = n
				return nil
			}
		}
		if err := r.checkWithoutStopped(nodes); err != nil {
			return lastingError{err}
		}
		if next, err = chooseNext(nodes, r.pending); err != nil {
			return err
		}
		err = maintenance.CheckRestart(next.ID, members(nodes))
		if err == nil {
			return r.cluster.Restart(ctx, next)
		}
		// Once it has begun, the command should not leave half of the nodes behind for a hiccup.
		if len(r.restarted) == 0 && !errors.As(err, new(maintenance.RestartBusyError)) {
			return lastingError{err}
		}
		return err
	})
	if err == nil {
		fmt.Fprintf(r.out, "%s %s%s\n", r.work.Doing, next.ID, describeRestart(next))
	}
	return next, err
}

// checkWithoutStopped returns an error if the first restart needs a node that had already shut down
// when the command started. Its peers cannot tell a stop from a restart, so they expect it back for
// minutes, and the operator would learn only then that it has to be started.
func (r *roll) checkWithoutStopped(nodes []Node) error {
	if len(r.restarted) > 0 {
		return nil
	}
	nodes = slices.Clone(nodes)
	anyStopped := false
	for i, n := range nodes {
		neverSeen := r.pending[n.ID] == ""
		if neverSeen && n.Restarting && !n.Reachable() {
			nodes[i].Restarting, anyStopped = false, true
		}
	}
	if !anyStopped {
		return nil
	}
	next, err := chooseNext(nodes, r.pending)
	if err == nil {
		err = maintenance.CheckRestart(next.ID, members(nodes))
	}
	if errors.As(err, new(maintenance.RestartBusyError)) {
		return nil
	}
	return err
}

// hasEnded reports whether the given run of n is known to have ended, or to be ending.
func hasEnded(run string, n Node) bool {
	return n.Run != "" && n.Run != run || n.State != nil && n.State.Stopping
}

// chooseNext returns the pending node that should restart first. Impaired voters go first, because
// the quorum misses them least, and the restart may repair them. The leader goes last.
func chooseNext(nodes []Node, pending map[string]string) (Node, error) {
	var candidates []Node
	var busy error
	for _, n := range nodes {
		_, isPending := pending[n.ID]
		switch {
		case isPending && n.Run != "":
			candidates = append(candidates, n)
		case isPending && n.Restarting:
			busy = fmt.Errorf("%w or was stopped, and counts as down if it stays away for 2 minutes", maintenance.RestartBusyError{Node: n.ID})
		}
	}
	if busy != nil {
		return Node{}, busy
	}
	if len(candidates) == 0 {
		return Node{}, lastingError{fmt.Errorf("cannot reach %s", strings.Join(slices.Sorted(maps.Keys(pending)), ", "))}
	}
	all := members(nodes)
	rank := func(n Node) int {
		switch {
		case n.Role == "leader":
			return 3
		case !n.Voter:
			return 2
		case n.Disk == "" && maintenance.Unavailable(n.RestartMember, all) == "":
			return 1
		}
		return 0
	}
	return slices.MinFunc(candidates, func(a, b Node) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.ID, b.ID))
	}), nil
}

// awaitReturn waits until node id has been back in one new run for settleTime, all of which follows
// the verification of the work.
func (r *roll) awaitReturn(ctx context.Context, id string) error {
	var (
		last      Node
		backSince time.Time
	)
	start := time.Now()
	verify := r.verifier(id)
	err := r.poll(ctx, func(nodes []Node) error {
		i := slices.IndexFunc(nodes, func(n Node) bool { return n.ID == id })
		if i < 0 {
			return fmt.Errorf("node %s is not a member", id)
		}
		n, previous := nodes[i], last
		last = n
		reason := notBack(n, r.pending[id], members(nodes))
		// With low disks, a node need not catch up. But it should get as far as it can.
		if reason == "" && n.NotReady() != "" && n.Applied > previous.Applied && n.Lag > maintenance.MaxRestartLag {
			reason = "is catching up"
		}
		if reason != "" {
			backSince = time.Time{}
			return fmt.Errorf("node %s %s", id, reason)
		}
		if err := verify(ctx); err != nil {
			return fmt.Errorf("node %s is running, but %w", id, err)
		}
		if backSince.IsZero() || n.Run != previous.Run {
			backSince = time.Now()
		}
		if time.Since(backSince) < settleTime {
			return errSettling
		}
		return nil
	})
	if err == nil {
		fmt.Fprintf(r.out, "%s is back after %s, with version %s%s\n", id, backSince.Sub(start).Round(time.Second), last.Version, describeReturn(last))
	}
	return err
}

// verifier returns a function that returns the latest result of Maintenance.Verify for node id. It
// repeats that call after verifyInterval, until it has succeeded.
func (r *roll) verifier(id string) func(context.Context) error {
	var (
		calledAt time.Time
		err      error
	)
	return func(ctx context.Context) error {
		isDue := calledAt.IsZero() || err != nil && time.Since(calledAt) >= verifyInterval
		if r.work.Verify != nil && isDue {
			err = r.work.Verify(ctx, id)
			calledAt = time.Now()
		}
		return err
	}
}

var errSettling = errors.New("it has not stayed ready for " + settleTime.String())

// notBack returns the reason that n has not returned from the end of oldRun, or "".
func notBack(n Node, oldRun string, all []maintenance.RestartMember) string {
	unavailable := maintenance.Unavailable(n.RestartMember, all)
	switch {
	case n.Work.Step != "":
		return fmt.Sprintf("is not ready yet (%s)", n.Work)
	case !n.Reachable():
		return "is unreachable; its log shows whether it is starting"
	case n.Run == oldRun:
		return "has not stopped yet"
	case unavailable != "":
		return unavailable
	case n.Run == "":
		return "has not reported its state yet"
	case n.Waiting > 0:
		return fmt.Sprintf("has %d targets that wait for their first scrape", n.Waiting)
	}
	return ""
}

func members(nodes []Node) []maintenance.RestartMember {
	all := make([]maintenance.RestartMember, len(nodes))
	for i, n := range nodes {
		all[i] = n.RestartMember
	}
	return all
}
