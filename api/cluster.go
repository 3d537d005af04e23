// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"net/http"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/table"
)

// clusterWait bounds how long /api/v1/cluster waits for members that do not answer.
const clusterWait = 5 * time.Second

// ClusterStatus is the data of /api/v1/cluster.
type ClusterStatus struct {
	Leader    string `json:"leader"` // "" while this node knows of none
	ClusterID string `json:"cluster_id"`
	Level     uint32 `json:"level"` // of the log format that is in use: the lowest that was known to all nodes
	peers.Quorum
	Series  SeriesUse      `json:"series"`
	Senders []Sender       `json:"senders"`
	Nodes   []peers.Status `json:"nodes"`
}

// Sender is one of several replicas that send the same series.
type Sender struct {
	Name   string `json:"name"`
	Newest int64  `json:"newest"` // time of its newest sample in milliseconds, stored or not
	Series int64  `json:"series"` // that have their samples from it
}

func sendersOf(f *fsm.FSM) []Sender {
	out := []Sender{}
	for _, r := range f.Replicas() {
		out = append(out, Sender{r.Name, r.Newest, r.Held})
	}
	return out
}

// SeriesUse is how many series there are, and may be.
type SeriesUse struct {
	Used      int64                `json:"used"`
	Limit     int64                `json:"limit,omitempty"`      // none if there is none
	LimitedBy string               `json:"limited_by,omitempty"` // the node that bears no more
	Short     string               `json:"short,omitempty"`      // a node that is short of memory: no new series are taken
	Top       []table.MetricSeries `json:"top"`
}

func seriesUse(f *fsm.FSM) SeriesUse {
	l := f.SeriesLimit()
	u := SeriesUse{Used: f.SeriesCount(), Limit: l.Series, LimitedBy: l.Node, Short: l.Short, Top: f.TopMetrics()}
	if u.Top == nil {
		u.Top = []table.MetricSeries{}
	}
	return u
}

// clusterStatus is /api/v1/cluster. It needs no leader: it is what one looks at when there is none.
func (a *API) clusterStatus(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), clusterWait)
	defer cancel()
	leader, _ := a.cfg.Cluster.Leader()
	nodes := a.cfg.Cluster.Nodes(ctx)
	if nodes == nil {
		nodes = []peers.Status{}
	}
	w.Header().Set(headerNode, a.id)
	settings := a.cfg.FSM.Settings()
	q := peers.QuorumOf(nodes)
	var warnings []string
	for _, why := range []string{q.Warning(), a.islandNotice()} {
		if why != "" {
			warnings = append(warnings, why)
		}
	}
	warnings = append(warnings, cluster.SettingsWarnings(nodes)...)
	respond(w, ClusterStatus{leader, settings.ClusterID, max(settings.MinVersion, 1), q, seriesUse(a.cfg.FSM), sendersOf(a.cfg.FSM), nodes}, warnings...)
}

func (a *API) islandNotice() string {
	if a.cfg.Status.Island == nil {
		return ""
	}
	return a.cfg.Status.Island()
}
