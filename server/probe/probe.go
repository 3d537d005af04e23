// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package probe decides when the Kubernetes probes of a node succeed although it is not ready.
package probe

import (
	"context"
	"net"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/kubernetes"
	"github.com/deucaliondb/deucalion/cluster/requirement"
)

// slowStart is the age from which a node that has not caught up passes a startup probe of /-/ready.
// The Prometheus Operator has such a probe, and gives it at least a minute.
const slowStart = 30 * time.Second

// Override lets Kubernetes probes succeed although the node is not ready.
type Override struct {
	*kubernetes.Probes
	began time.Time
}

// NewOverride returns nil if pods is nil.
func NewOverride(pods *kubernetes.Set, httpAddr, clusterAddr string) *Override {
	if pods == nil {
		return nil
	}
	_, httpPort, _ := net.SplitHostPort(httpAddr)
	_, clusterPort, _ := net.SplitHostPort(clusterAddr)
	return &Override{Probes: pods.Probes(httpPort, clusterPort), began: time.Now()}
}

// PassSlowStart keeps the startup probe from killing a node that is loading or fetching its data. The
// liveness probe then takes over.
func (p *Override) PassSlowStart(ctx context.Context) bool {
	return time.Since(p.began) >= slowStart && p.StartAwaited(ctx)
}

// Pass returns the function for api.StatusOptions.PassProbe. It covers four cases:
//   - A catch-up can take longer than any startup probe allows.
//   - A node in island mode cannot become ready while the other nodes are down. A failing startup
//     probe would restart it repeatedly, which only causes gaps in the data.
//   - A node without quorum may need a rolling update to proceed, while the update waits for this
//     node to become ready.
//   - A node that lacks a required feature must keep running too. If an update is turning that feature
//     on, the node must not count as unavailable, or the update may never reach it.
func (p *Override) Pass(c *cluster.Node, guard *requirement.Guard) func(ctx context.Context, island bool) bool {
	return func(ctx context.Context, island bool) bool {
		if guard.Check().Lacking != 0 {
			return p.StartAwaited(ctx) || p.AwaitsOwnUpdate(ctx)
		}
		isStartupProbe := island && p.StartAwaited(ctx) || !island && !c.HasCaughtUp() && p.PassSlowStart(ctx)
		return isStartupProbe || !c.Roster.HasQuorum() && p.UpdateAwaited(ctx)
	}
}
