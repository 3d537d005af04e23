// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/requirement"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/rolloutcheck"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
)

// clusterStatusTimeout limits how long /api/v1/cluster waits for unresponsive members.
const clusterStatusTimeout = 5 * time.Second

// ClusterStatus is the data of a /api/v1/cluster response, for use by clients. openapi.yaml
// documents every field.
type ClusterStatus struct {
	// Leader is the ID of the leader, or "" if the responding node knows none.
	Leader    string `json:"leader"`
	ClusterID string `json:"cluster_id"`
	// Level is the log format level in use, which all members support.
	Level uint32 `json:"level"`
	// HeldUpgrade is set while the level is held so that an upgrade can be undone.
	HeldUpgrade *raftnode.HeldUpgrade `json:"held_upgrade,omitempty"`
	peers.Quorum
	Series  SeriesUse      `json:"series"`
	Senders []Sender       `json:"senders"`
	Nodes   []peers.Status `json:"nodes"`
	// Configuration compares the configuration of each node with the one in effect.
	Configuration *rollout.Status `json:"configuration,omitempty"`
	// RetentionWarning is set while a change of the retention hides samples.
	RetentionWarning string `json:"retention_warning,omitempty"`
	// FilesWarnings describes the differences between the nodes' flags, users, keys and certificates.
	FilesWarnings []string `json:"files_warnings,omitempty"`
	// StartupWarning says what the responding node waits for, until it first catches up with a leader.
	StartupWarning string `json:"startup_warning,omitempty"`
	// Removed is set if the responding node was removed from the cluster, and says what to do.
	Removed string `json:"removed,omitempty"`
	// Findings lists all problems, including the warnings above, most severe first.
	Findings []health.Finding `json:"findings"`
}

// clusterResponse is the data that /api/v1/cluster serves. Its Nodes field overrides that of
// ClusterStatus with a type that has a field for every node attribute and status field.
//
// TestClusterSchemaMatchesStruct keeps it in sync with openapi.yaml.
type clusterResponse struct {
	ClusterStatus
	Nodes  []nodeStatus `json:"nodes"`
	Access callerAccess `json:"access"`
}

// Sender is one replica of an HA pair that sends samples with remote write.
type Sender struct {
	Name string `json:"name"`
	// Newest is the timestamp in milliseconds of the replica's newest sample, even if that sample
	// was deduplicated.
	Newest int64 `json:"newest"`
	// Series is the number of series for which this is the elected replica.
	Series int64 `json:"series"`
}

// SeriesUse compares the number of series with the cluster's limit.
type SeriesUse struct {
	Used int64 `json:"used"`
	// Limit is 0 if there is no limit.
	Limit int64 `json:"limit,omitempty"`
	// LimitedBy is the ID of the node whose capacity determines Limit.
	LimitedBy string `json:"limited_by,omitempty"`
	// Short is the ID of a node that is low on memory. While it is set, new series are rejected.
	Short string `json:"short,omitempty"`
	// Top lists the metrics with the most series, largest first.
	Top []seriestable.MetricSeries `json:"top"`
}

// filesWarnings leaves out the members that do not respond, or that have no argument file.
func filesWarnings(members []peers.Status) []string {
	files := map[string]nodefiles.Status{}
	for _, m := range members {
		status, reported := protocol.NodeFilesField.Get(m).LastKnown()
		if reported && m.Role != peers.RoleUnreachable {
			files[m.ID] = status
		}
	}
	return nodefiles.Warnings(files)
}

// clusterStatus serves /api/v1/cluster. It works without a leader, because operators use it to find
// out why there is none.
func (a *API) clusterStatus(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), clusterStatusTimeout)
	defer cancel()
	leader, _ := a.cluster.Roster.Leader()
	members := a.cluster.Reporter.PollMembers(ctx)
	settings := a.cfg.FSM.Settings()
	configuration := rolloutcheck.Status(a.cluster.Agreement.View(), members)
	configuration = rolloutcheck.WithPushed(configuration, members, config.CurrentNumber(a.cfg.FSM))
	resp := clusterResponse{
		ClusterStatus: ClusterStatus{
			Leader:    leader,
			ClusterID: settings.ClusterID,
			Level:     max(settings.MinVersion, 1),
			Quorum:    peers.QuorumOf(members),
			Series:    seriesUse(a.cfg.FSM),
			Senders:   senders(a.cfg.FSM),
			Nodes:     members,

			HeldUpgrade:    a.cluster.HeldUpgrade(),
			Configuration:  &configuration,
			StartupWarning: a.startupWarning(),
			FilesWarnings:  filesWarnings(members),
		},
		Nodes:  make([]nodeStatus, 0, len(members)),
		Access: a.access.callerAccess(r),
	}
	if a.cluster.Requirements().Unverified&requirement.Protections != 0 { // These reveal stored data.
		resp.Series.Top = []seriestable.MetricSeries{}
		resp.Senders = []Sender{}
	}
	if err := a.cluster.Node.Removed(); err != nil {
		resp.Removed = err.Error()
	}
	resp.RetentionWarning = a.cfg.Retention.Hidden().Warning()
	resp.Findings = diagnose(&resp.ClusterStatus, a.id, a.cfg.Status.Island())
	for _, m := range members {
		node, _ := newNodeStatus(m) // diagnose has reported the undecodable attributes.
		resp.Nodes = append(resp.Nodes, node)
	}
	w.Header().Set(httpapi.HeaderNode, a.id)
	httpapi.Respond(w, resp, health.Warnings(resp.Findings)...)
}

// startupWarning returns the reason from /-/ready while this node has not yet caught up with a leader.
// Until then, the list of nodes does not show why the others are missing.
func (a *API) startupWarning() string {
	if a.gate.HasCaughtUp() {
		return ""
	}
	if err := a.cluster.Node.Ready(); err != nil {
		return fmt.Sprintf("node %s: %s", a.id, err)
	}
	return ""
}

func senders(f *fsm.FSM) []Sender {
	out := []Sender{}
	for _, r := range f.Replicas() {
		out = append(out, Sender{Name: r.Name, Newest: r.Newest, Series: r.Held})
	}
	return out
}

func seriesUse(f *fsm.FSM) SeriesUse {
	limit := f.SeriesLimit()
	use := SeriesUse{Used: f.SeriesCount(), Short: limit.Short, Top: f.TopMetrics()}
	use.Limit, use.LimitedBy = limit.Effective()
	if use.Top == nil {
		use.Top = []seriestable.MetricSeries{}
	}
	return use
}
