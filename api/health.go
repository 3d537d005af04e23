// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/deucaliondb/deucalion/api/readgate"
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

// passesProbe reports whether r is a Kubernetes probe that succeeds although the node is not ready
// because of err.
func (a *API) passesProbe(r *http.Request, err error, island bool) bool {
	if !strings.HasPrefix(r.UserAgent(), "kube-probe/") {
		return false
	}
	pass := a.cfg.Status.PassProbe
	servesAlone := a.gate.IsLastPod() && !errors.Is(err, cluster.ErrStopped) && !a.lacksProtection()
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

// ready serves /-/ready. Unlike readgate.Gate.CheckServing, it reflects every change in readiness,
// so that load balancers can choose between nodes.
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
	if err != nil && a.gate.LacksQuorum() && !errors.Is(err, cluster.ErrStopped) && !errors.Is(err, cluster.ErrFSMFailed) {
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
		readgate.NotReady(w, err, text)
		return
	}
	w.WriteHeader(http.StatusOK)
	if r.Method != http.MethodHead {
		fmt.Fprintf(w, "%s is Ready.\n%s", appName, details)
	}
}
