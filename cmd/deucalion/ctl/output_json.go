// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"cmp"
	"maps"
	"slices"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/admin"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/history/backup"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

// The types in this file are the output of --output=json, which api/command-output.md
// documents. They are separate from the API's types so that the output stays stable. Every field is
// always present, and an unknown number or time is null.

type peerJSON struct {
	ID           string  `json:"id"`
	ClusterID    string  `json:"cluster_id"`
	Role         string  `json:"role"`
	Voter        bool    `json:"voter"`
	Alive        bool    `json:"alive"`
	RaftAddress  string  `json:"raft_address"`
	HTTPAddress  string  `json:"http_address"`
	AppliedIndex *uint64 `json:"applied_index"`
	Lag          *uint64 `json:"lag"`
	Notes        string  `json:"notes"`

	Configuration peerConfigurationJSON `json:"configuration"`
}

type peerConfigurationJSON struct {
	State       string   `json:"state"`
	InEffect    string   `json:"in_effect"`
	Differences []string `json:"differences"`
}

func newPeerConfigurationJSON(status *rollout.Status, id string) peerConfigurationJSON {
	out := peerConfigurationJSON{State: "unknown", Differences: []string{}}
	if status == nil {
		return out
	}
	out.InEffect = status.InEffect
	for _, n := range status.Nodes {
		if n.ID != id {
			continue
		}
		out.State = string(n.State)
		for _, section := range n.Differences {
			out.Differences = append(out.Differences, section.Name)
		}
	}
	return out
}

func peersJSON(status *api.ClusterStatus) []peerJSON {
	rows := []peerJSON{}
	for _, n := range status.Nodes {
		row := peerJSON{
			ID: n.ID, ClusterID: status.ClusterID, Role: n.Role, Voter: n.Voter, Alive: n.Alive,
			RaftAddress: n.Address, HTTPAddress: n.HTTPAddress, Notes: peerNotes(n),
			Configuration: newPeerConfigurationJSON(status.Configuration, n.ID),
		}
		if n.Role != peers.RoleUnreachable {
			row.AppliedIndex, row.Lag = &n.AppliedIndex, &n.Lag
		}
		rows = append(rows, row)
	}
	return rows
}

type backupJSON struct {
	Name      string            `json:"name"`
	ClusterID string            `json:"cluster_id"`
	Labels    map[string]string `json:"external_labels"`
	Time      *string           `json:"time"`
	From      *string           `json:"from"`
	To        *string           `json:"to"`
	Blocks    int               `json:"blocks"`
	Bytes     int64             `json:"bytes"`
	Error     string            `json:"error"`

	SelfContained bool `json:"self_contained"`
	// Incomplete reports that the cluster knew at the time of the backup that it lacked samples.
	Incomplete bool `json:"incomplete"`
	// ConfigVersion is the version of the pushed configuration in the backup, or 0.
	ConfigVersion uint64 `json:"config_version"`
}

func newBackupJSON(b *backup.Backup, failure error) backupJSON {
	row := backupJSON{
		Name: b.Name(), ClusterID: b.ClusterID, Labels: map[string]string{},
		Time: new(timeutil.FormatMillis(b.Time.UnixMilli())), Blocks: len(b.Blocks), Bytes: b.Bytes(), SelfContained: b.SelfContained,
	}
	row.Incomplete = len(b.Gaps) > 0
	maps.Copy(row.Labels, b.Labels)
	if b.Config != nil {
		row.ConfigVersion = b.Config.Number
	}
	if from, to, ok := backupRange(b); ok {
		row.From, row.To = &from, &to
	}
	if failure != nil {
		row.Error = failure.Error()
	}
	return row
}

func backupsJSON(backups []*backup.Backup, unreadable map[string]error) []backupJSON {
	rows := []backupJSON{}
	for _, b := range backups {
		rows = append(rows, newBackupJSON(b, nil))
	}
	for _, name := range slices.Sorted(maps.Keys(unreadable)) {
		rows = append(rows, backupJSON{Name: name, Labels: map[string]string{}, Error: unreadable[name].Error()})
	}
	return rows
}

type blockJSON struct {
	ULID   string  `json:"ulid"`
	From   *string `json:"from"`
	To     *string `json:"to"`
	Bytes  int64   `json:"bytes"`
	Labels string  `json:"labels"`
	Owner  string  `json:"owner"`
	State  string  `json:"state"`
}

func blocksJSON(blocks []shipper.BlockInfo) []blockJSON {
	rows := []blockJSON{}
	for _, b := range blocks {
		row := blockJSON{ULID: b.ULID.String(), Bytes: b.Bytes, Labels: b.Labels, Owner: b.Owner, State: b.State}
		if b.MinTime != 0 || b.MaxTime != 0 {
			row.From, row.To = new(timeutil.FormatMillis(b.MinTime)), new(timeutil.FormatMillis(b.MaxTime))
		}
		rows = append(rows, row)
	}
	return rows
}

type blockCheckJSON struct {
	ULID   string `json:"ulid"`
	Result string `json:"result"`
	Error  string `json:"error"`
}

type quarantineJSON struct {
	ID         string   `json:"id"`
	Kind       string   `json:"kind"`
	Name       string   `json:"name"`
	Crashed    []string `json:"crashed"`
	RejectedBy []string `json:"rejected_by"`
	Until      string   `json:"until"`
}

func quarantinesJSON(list *admin.QuarantineList) []quarantineJSON {
	rows := []quarantineJSON{}
	for _, w := range list.Work {
		rows = append(rows, quarantineJSON{w.ID, string(w.Kind), w.Name, orEmpty(w.Nodes), orEmpty(w.OnlyOn), timeutil.FormatMillis(w.Until.UnixMilli())})
	}
	return rows
}

type ruleGroupJSON struct {
	Namespace string  `json:"namespace"`
	Name      string  `json:"name"`
	Interval  *string `json:"interval"`
	Rules     int     `json:"rules"`
}

func ruleGroupsJSON(groups []rulestore.Group) []ruleGroupJSON {
	rows := []ruleGroupJSON{}
	for _, g := range groups {
		row := ruleGroupJSON{Namespace: g.Namespace, Name: g.Name, Rules: len(g.Rules)}
		if g.Interval != 0 {
			row.Interval = new(g.Interval.String())
		}
		rows = append(rows, row)
	}
	return rows
}

type digestJSON struct {
	Result string           `json:"result"`
	Index  uint64           `json:"index"`
	Nodes  []digestNodeJSON `json:"nodes"`
}

type digestNodeJSON struct {
	ID        string  `json:"id"`
	Differs   bool    `json:"differs"`
	Series    *uint64 `json:"series"`
	Samples   *uint64 `json:"samples"`
	Hash      string  `json:"hash"`
	StateHash string  `json:"state_hash"`
	Error     string  `json:"error"`
}

func newDigestJSON(r *protocol.DigestReport) digestJSON {
	out := digestJSON{Result: r.Result, Index: r.Index, Nodes: []digestNodeJSON{}}
	for _, n := range r.Nodes {
		row := digestNodeJSON{ID: n.ID, Differs: n.Differs, Error: n.Missing}
		if n.Result != nil {
			row.StateHash, row.Error = n.Result.StateHash, cmp.Or(n.Result.Err, n.Missing)
			if len(n.Result.Ranges) > 0 { // The command asks for a single range.
				x := n.Result.Ranges[0]
				row.Series, row.Samples, row.Hash = &x.Series, &x.Samples, x.Hash
			}
		}
		out.Nodes = append(out.Nodes, row)
	}
	return out
}
