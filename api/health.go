// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/requirement"
)

// headerCluster has the cluster ID, so that commands do not fail over to a node of another cluster.
const headerCluster = "X-Deucalion-Cluster"

// healthy serves /-/healthy. It succeeds regardless of the state of the cluster, because restarting
// this process would not help a cluster that has no leader.
func (a *API) healthy(w http.ResponseWriter, r *http.Request) {
	w.WriteHeader(http.StatusOK)
	if r.Method != http.MethodHead {
		fmt.Fprintf(w, "%s is Healthy.\n", appName)
	}
}

// checkServing returns nil if the node serves API requests, which it does from the time it has
// first caught up. It then serves them even while it is not ready, for example without a leader.
// Local reads are still useful then, and other reads and writes fail with their own, more specific
// 503 error.
//
// A stopping node serves too, because load balancers need time to notice. It refuses only if it was
// removed, or has no quorum, in which case requests that wait for a leader would delay the shutdown.
func (a *API) checkServing() error {
	if a.cluster.Node.Stopping() {
		err := a.cluster.Node.Ready()
		if !errors.Is(err, cluster.ErrDraining) || !a.cluster.Roster.HasQuorum() {
			return err
		}
	}
	// Ready takes several locks, and its conditions no longer matter after the catch-up.
	if a.caughtUp.Load() {
		return nil
	}
	err := a.cluster.Node.Ready()
	switch {
	// With these errors the node has still caught up, and it accepts deletes.
	case err == nil, errors.Is(err, cluster.ErrDiskFull), errors.Is(err, cluster.ErrClockOff):
		a.caughtUp.Store(true)
		return nil
	case !a.hasCaughtUp() && !a.isLastPod():
		return err
	}
	return nil
}

// hasCaughtUp also asks the cluster, because a node may lose its quorum before its first request.
func (a *API) hasCaughtUp() bool { return a.caughtUp.Load() || a.cluster.Node.HasCaughtUp() }

// whenReady responds with 503, as Prometheus does, if checkServing fails. A read that explicitly
// requests the local consistency level is served even before the node has caught up.
func (a *API) whenReady(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := a.checkServing(); err != nil && (errors.Is(err, cluster.ErrStopped) || !a.servesBeforeCatchUp(r)) {
			text := "Service Unavailable"
			if a.cfg.Status.Island() != "" {
				text += "\n" + a.islandAdvice()
			}
			notReady(w, err, text)
			return
		}
		next(w, r)
	}
}

// islandAdvice explains why an island has refused a read.
func (a *API) islandAdvice() string {
	return a.cfg.Status.Island() + " Use consistency=local to read its data."
}

// servesBeforeCatchUp reports whether r accepts the state of a node that is still replaying its log.
// A load balancer that falls back to an island does not: it may not have noticed yet that the node
// has restarted, and its client would get an empty result without a warning.
func (a *API) servesBeforeCatchUp(r *http.Request) bool {
	return requestsLocal(r) && (!fallsBackToIsland(r) || a.cfg.Status.Island() != "")
}

func notReady(w http.ResponseWriter, err error, text string) {
	w.Header().Set("X-Prometheus-Stopping", fmt.Sprint(errors.Is(err, cluster.ErrStopped)))
	w.Header().Set("Retry-After", "1")
	w.WriteHeader(http.StatusServiceUnavailable)
	fmt.Fprint(w, text)
}

func (a *API) isLastPod() bool { return a.cfg.Status.LastPod != nil && a.cfg.Status.LastPod() }

// passesProbe reports whether r is a Kubernetes probe that succeeds although the node is not ready
// because of err.
func (a *API) passesProbe(r *http.Request, err error, island bool) bool {
	if !strings.HasPrefix(r.UserAgent(), "kube-probe/") {
		return false
	}
	pass := a.cfg.Status.PassProbe
	servesAlone := a.isLastPod() && !errors.Is(err, cluster.ErrStopped) && !a.lacksProtection()
	return servesAlone || pass != nil && pass(r.Context(), island)
}

func (a *API) lacksProtection() bool {
	return a.cluster.Requirements().Lacking&requirement.Protections != 0
}

// readiness also fails while the node serves requests but cannot vote yet, because a rolling restart
// stops the next node as soon as this one is ready.
func readiness(c Cluster) error {
	err := c.Node.Ready()
	lack := c.Requirements().Err()
	switch {
	case lack != nil && !errors.Is(err, cluster.ErrStopped): // Only an operator can end this cause.
		return fmt.Errorf("%w: %w", cluster.ErrNotReady, lack)
	case err != nil:
		return err
	}
	return c.Node.Recovering()
}

// ready serves /-/ready. Unlike checkServing, it reflects every change in readiness, so that load
// balancers can choose between nodes.
func (a *API) ready(w http.ResponseWriter, r *http.Request) {
	if id := a.cfg.FSM.Settings().ClusterID; id != "" {
		w.Header().Set(headerCluster, id)
	}
	notice := a.cfg.Status.Island()
	err := readiness(a.cluster)
	lines := []string{notice, a.cfg.Status.Disk()}
	reason, unready := a.cfg.Status.NoConfiguration()
	switch {
	case err == nil && unready:
		err = fmt.Errorf("%w: %s", cluster.ErrNotReady, reason)
	case err == nil && reason != "":
		lines = append(lines, "Note: "+reason+".")
	}
	a.cfg.Status.ObserveCheck(r, err == nil)
	if err != nil && a.lacksQuorum() && !errors.Is(err, cluster.ErrStopped) && !errors.Is(err, cluster.ErrFSMFailed) {
		lines = append(lines, localReadsNotice)
	}
	if a.lacksProtection() {
		lines = nil // Load balancers would fall back to this node.
	}
	var details string
	for _, line := range lines {
		if line != "" {
			details += line + "\n"
		}
	}
	if err != nil {
		text := fmt.Sprintf("%s is %v.\n%s", appName, err, details)
		if a.passesProbe(r, err, notice != "") {
			fmt.Fprint(w, text)
			return
		}
		notReady(w, err, text)
		return
	}
	w.WriteHeader(http.StatusOK)
	if r.Method != http.MethodHead {
		fmt.Fprintf(w, "%s is Ready.\n%s", appName, details)
	}
}
