// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rolling

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/deucaliondb/deucalion/cluster/maintenance"
)

// Rebuild does work that destroys the data of one node, and waits until that node has caught up.
//
// Unlike a restart, this is mostly for a node that is down, or that is no member. Such a node cannot
// check the quorum itself. The other nodes must have a quorum and a leader without it, which proves
// that they hold every committed sample.
func Rebuild(ctx context.Context, c Cluster, work Maintenance, timeout Limit, out io.Writer) error {
	id := work.Nodes[0]
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return fmt.Errorf("%w\nNothing was changed, because no other node responds, so they may have no quorum", err)
	}
	if err := c.CheckAccess(ctx, nodes); err != nil {
		return err
	}
	if err := work.Check(ctx, id); err != nil {
		return fmt.Errorf("node %s: %w\nNothing was changed", id, err)
	}
	r := &roll{cluster: c, work: work, timeout: timeout, out: out, pending: map[string]string{}}
	err = r.poll(ctx, func(nodes []Node) error {
		err := checkRebuild(id, nodes)
		if err != nil && !errors.As(err, new(maintenance.RestartBusyError)) {
			return lastingError{err}
		}
		i := slices.IndexFunc(nodes, func(n Node) bool { return n.ID == id })
		if err != nil || i < 0 || nodes[i].State == nil {
			return err
		}
		r.pending[id] = nodes[i].Run
		if maintenance.Unavailable(nodes[i].RestartMember, members(nodes)) != "" {
			return nil
		}
		return c.Restart(ctx, nodes[i])
	})
	if err != nil {
		return fmt.Errorf("%w\nNothing was changed. Without a quorum of the other nodes, the data of node %s may be the only copy", err, id)
	}
	fmt.Fprintf(out, "%s %s\n", work.Doing, id)
	if err := work.Run(ctx, id); err != nil {
		return fmt.Errorf("node %s: %w\nThe node may be stopped. Remove the cause, and run the command again", id, err)
	}
	if r.pending[id] == "" {
		r.pending[id] = "unknown" // Any run that it reports is a new one.
	}
	if err := r.awaitReturn(ctx, id); err != nil {
		return fmt.Errorf("node %s has started empty, but has not caught up: %w\nDo not run the command again: \"deucalion peers\" shows the progress", id, err)
	}
	return nil
}

func checkRebuild(id string, nodes []Node) error {
	all := members(nodes)
	if err := maintenance.CheckRestart(id, all); err != nil {
		return err
	}
	// Check admits a node without a vote in any case.
	voters, available := 0, 0
	for _, m := range all {
		if m.Voter {
			voters++
		}
		if m.Voter && m.ID != id && maintenance.Unavailable(m, all) == "" && m.NotReady() == "" {
			available++
		}
	}
	if 2*available <= voters {
		return fmt.Errorf("only %d of the %d voters are ready without node %s", available, voters, id)
	}
	return nil
}
