// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// Node metrics that the comparison reads.
const (
	logBytesMetric     = "deucalion_raft_log_written_bytes_total"
	snapshotHoldMetric = "deucalion_fsm_snapshot_seconds"
)

// runCluster starts three nodes and sends the load to the leader or to a follower.
func runCluster(ctx context.Context, o Options, dir string, onLeader bool) (*run, error) {
	c, err := local.NewCluster(local.ClusterOptions{Bin: o.Bin, Dir: dir, Flags: o.Flags})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	leader, err := startCluster(ctx, c)
	if err != nil {
		return nil, err
	}
	target, servers := roles(c, leader, onLeader)
	before, err := metricsOf(ctx, c)
	if err != nil {
		return nil, err
	}
	r, err := measure(ctx, o, target, servers)
	if err != nil {
		return nil, err
	}
	after, err := metricsOf(ctx, c)
	if err != nil {
		return nil, err
	}
	for i := range after {
		written := after[i].Sum(logBytesMetric) - before[i].Sum(logBytesMetric)
		r.log = append(r.log, written/float64(max(r.report.Samples, 1)))
		_, hold := after[i].Bound(snapshotHoldMetric)
		r.stall = max(r.stall, hold)
	}
	wait, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	now, err := c.Leader(wait)
	if err != nil {
		return nil, err
	}
	if now != leader {
		r.note = fmt.Sprintf("(the leader changed from %s to %s: roles are mixed)", leader.Name, now.Name)
	}
	return r, nil
}

func startCluster(ctx context.Context, c *local.Cluster) (*local.Server, error) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if err := c.Start(ctx); err != nil {
		return nil, err
	}
	return c.Leader(ctx)
}

// roles returns the node that receives the load, and all nodes keyed by their role in the run.
func roles(c *local.Cluster, leader *local.Server, onLeader bool) (target *local.Server, servers map[string]*local.Server) {
	followers := c.Followers(leader)
	if onLeader {
		servers = map[string]*local.Server{leaderReceives: leader}
		for i, f := range followers {
			servers[fmt.Sprintf("%s (%d)", followerOnly, i+1)] = f
		}
		return leader, servers
	}
	servers = map[string]*local.Server{leaderOnly: leader, followerReceives: followers[0]}
	for i, f := range followers[1:] {
		servers[fmt.Sprintf("%s (%d)", followerOnly, i+1)] = f
	}
	return followers[0], servers
}

func metricsOf(ctx context.Context, c *local.Cluster) ([]client.Metrics, error) {
	out := make([]client.Metrics, len(c.Nodes))
	for i, n := range c.Nodes {
		m, err := fetchMetrics(ctx, n)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", n.Name, err)
		}
		out[i] = m
	}
	return out, nil
}

func fetchMetrics(ctx context.Context, n *local.Server) (client.Metrics, error) {
	c := n.Client()
	defer c.Close()
	return c.Metrics(ctx)
}

func readUsages(servers []*local.Server) (all []bench.Usage, _ error) {
	for _, s := range servers {
		u, err := bench.ReadUsage(s.PID())
		if err != nil {
			return nil, withLog(err, s)
		}
		all = append(all, u)
	}
	return all, nil
}

// withLog adds the end of a server's log to err, because the log is removed after the run.
func withLog(err error, s *local.Server) error {
	log, errLog := os.ReadFile(s.Log)
	return errors.Join(fmt.Errorf("%w; the log of %s ends with:\n%s", err, s.Name, log[max(0, len(log)-4096):]), errLog)
}
