// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package readgate

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/deucaliondb/deucalion/cluster"
)

// CheckServing returns nil if the node serves API requests, which it does from the time it has
// first caught up. It then serves them even while it is not ready, for example without a leader.
// Local reads are still useful then, and other reads and writes fail with their own, more specific
// 503 error.
//
// A stopping node serves too, because load balancers need time to notice. It refuses only if it was
// removed, or has no quorum, in which case requests that wait for a leader would delay the shutdown.
func (g *Gate) CheckServing() error {
	if g.cfg.Node.Stopping() {
		err := g.cfg.Node.Ready()
		if !errors.Is(err, cluster.ErrDraining) || !g.cfg.Roster.HasQuorum() {
			return err
		}
	}
	// Ready takes several locks, and its conditions no longer matter after the catch-up.
	if g.caughtUp.Load() {
		return nil
	}
	err := g.cfg.Node.Ready()
	switch {
	// With these errors the node has still caught up, and it accepts deletes.
	case err == nil, errors.Is(err, cluster.ErrDiskFull), errors.Is(err, cluster.ErrClockOff):
		g.caughtUp.Store(true)
		return nil
	case !g.HasCaughtUp() && !g.IsLastPod():
		return err
	}
	return nil
}

// HasCaughtUp reports whether the node has caught up since its start. It also asks the cluster,
// because a node may lose its quorum before its first request.
func (g *Gate) HasCaughtUp() bool { return g.caughtUp.Load() || g.cfg.Node.HasCaughtUp() }

// WhenReady responds with 503, as Prometheus does, if CheckServing fails. A read that explicitly
// requests the local consistency level is served even before the node has caught up.
func (g *Gate) WhenReady(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := g.CheckServing(); err != nil && (errors.Is(err, cluster.ErrStopped) || !g.servesBeforeCatchUp(r)) {
			text := "Service Unavailable"
			if g.cfg.Island() != "" {
				text += "\n" + g.islandAdvice()
			}
			NotReady(w, err, text)
			return
		}
		next(w, r)
	}
}

// islandAdvice explains why an island has refused a read.
func (g *Gate) islandAdvice() string {
	return g.cfg.Island() + " Use consistency=local to read its data."
}

// servesBeforeCatchUp reports whether r accepts the state of a node that is still replaying its log.
// A load balancer that falls back to an island does not: it may not have noticed yet that the node
// has restarted, and its client would get an empty result without a warning.
func (g *Gate) servesBeforeCatchUp(r *http.Request) bool {
	return requestsLocal(r) && (!fallsBackToIsland(r) || g.cfg.Island() != "")
}

// NotReady responds with status 503 and text, as Prometheus does. err is the cause.
func NotReady(w http.ResponseWriter, err error, text string) {
	w.Header().Set("X-Prometheus-Stopping", fmt.Sprint(errors.Is(err, cluster.ErrStopped)))
	w.Header().Set("Retry-After", "1")
	w.WriteHeader(http.StatusServiceUnavailable)
	fmt.Fprint(w, text)
}

// IsLastPod reports whether this node is the last pod of its cluster.
func (g *Gate) IsLastPod() bool { return g.cfg.LastPod != nil && g.cfg.LastPod() }

// LacksQuorum reports whether this node has had current data since its start, and cannot reach a
// quorum now.
func (g *Gate) LacksQuorum() bool { return g.HasCaughtUp() && !g.cfg.Roster.HasQuorum() }

// StalenessWarning returns a warning if this node has no quorum, or lags too far behind for a bounded
// read. An island adds its own warning instead.
func (g *Gate) StalenessWarning() string {
	var state string
	switch {
	case !g.HasCaughtUp() || g.cfg.Island() != "":
		return ""
	case !g.cfg.Roster.HasQuorum():
		state = "has no quorum"
	case g.cfg.Requests.Staleness() > g.cfg.MaxStaleness:
		state = fmt.Sprintf("has not been up to date for more than %s", g.cfg.MaxStaleness)
	default:
		return ""
	}
	return fmt.Sprintf("Node %s %s, so this result may lack recent samples; see deucalion peers.", g.id, state)
}
