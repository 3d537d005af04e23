// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kingpin/v2"
	"github.com/dustin/go-humanize"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

func peersCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion peers", "List the nodes of a cluster as seen by one of them, and show which configuration is in effect. This also works without a leader.")
	node := addNodeFlags(app)
	asJSON := cli.OutputFlag(app)
	wait := app.Flag("wait-for-agreement", "Wait until all nodes are reachable, are voters, have the configuration that is in effect, and run with the same files. Exits with 1 if they do not within --timeout.").Bool()
	timeout := app.Flag("timeout", "How long --wait-for-agreement waits. 0 checks once.").Default("1m").Duration()
	return cli.Job{App: app, Node: node, Action: "checking the nodes", Work: func(ctx context.Context) error {
		get := func(ctx context.Context) (*api.ClusterStatus, error) {
			return client.Get[api.ClusterStatus](ctx, node.Endpoint, "api/v1/cluster", nil)
		}
		var result *api.ClusterStatus
		var err error
		if *wait {
			result, err = awaitAgreement(ctx, *timeout, stderr, func(ctx context.Context) (*api.ClusterStatus, error) {
				return agreementStatus(ctx, node.Endpoint)
			})
		} else {
			result, err = confirmedStatus(ctx, get)
		}
		switch {
		case result == nil:
		case asJSON():
			printClusterWarnings(stderr, result)
			err = errors.Join(err, cli.PrintJSON(stdout, peersJSON(result)))
		default:
			printClusterStatus(stdout, result)
		}
		return err
	}}
}

func printClusterStatus(w io.Writer, a *api.ClusterStatus) {
	printPeers(w, a)
	printVersions(w, a)
	// Without a cluster, there is nothing to agree on, and a push would fail.
	awaitsCluster := a.ClusterID == "" && a.StartupWarning != ""
	if !awaitsCluster {
		printConfiguration(w, a.Configuration, len(a.FilesWarnings) > 0)
	}
	printClusterWarnings(w, a)
}

// respondingLeader returns the ID of the leader, or "" if there is none or it does not respond. A
// follower remembers a dead leader until its election timeout.
func respondingLeader(a *api.ClusterStatus) string {
	if slices.ContainsFunc(a.Nodes, func(n peers.Status) bool { return n.ID == a.Leader && n.Role == peers.RoleUnreachable }) {
		return ""
	}
	return a.Leader
}

// confirmedStatus asks a second time before it returns a status that blames the network. The reports
// of the nodes are not simultaneous, so a change of the leader can look like a broken link.
func confirmedStatus(ctx context.Context, get func(context.Context) (*api.ClusterStatus, error)) (*api.ClusterStatus, error) {
	first, err := get(ctx)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(first.Findings, func(f health.Finding) bool { return f.Transient }) {
		return first, nil
	}
	timeutil.Sleep(ctx, time.Second)
	second, _ := get(ctx) // An unconfirmed status is more useful than an error.
	return cmp.Or(second, first), nil
}

func printPeers(w io.Writer, a *api.ClusterStatus) {
	t := cli.NewTable(w, "NODE", "ROLE", "VOTER", "ALIVE", "ADDRESS", "HTTP", "APPLIED", "LAG", "NOTES")
	for _, n := range a.Nodes {
		applied, lag := fmt.Sprint(n.AppliedIndex), fmt.Sprint(n.Lag)
		alive := fmt.Sprint(n.Alive)
		if n.Role == peers.RoleUnreachable {
			applied, lag = "-", "-"
			if n.Alive { // It has not been silent for long, or only some nodes can reach it.
				alive = "suspect"
			}
		}
		t.Row(n.ID, n.Role, n.Voter, alive, cmp.Or(n.Address, "-"), cmp.Or(n.HTTPAddress, "-"), applied, lag, cmp.Or(peerNotes(n), "-"))
	}
	_ = t.Flush() // A failed write to stdout cannot be reported.
	fmt.Fprintf(w, "leader %s, cluster %s\n", cmp.Or(respondingLeader(a), "unknown"), cmp.Or(a.ClusterID, "unknown"))
}

func printClusterWarnings(w io.Writer, a *api.ClusterStatus) {
	cli.PrintWarnings(w, health.Warnings(a.Findings))
}

// peerNotes returns the NOTES column for a node: its problems and its long-running operations.
func peerNotes(n peers.Status) string {
	var notes []string
	add := func(prefix, detail string) {
		if detail != "" {
			notes = append(notes, prefix+detail)
		}
	}
	if n.Restarting && n.Role == peers.RoleUnreachable {
		notes = append(notes, "shut down gracefully")
	}
	add("not voting: ", n.Recovering)
	add("disk ", n.Disk)
	add("corruption: ", n.Damaged)
	add("", n.Err)
	var reasons []string
	for _, c := range protocol.DegradedField.Get(n).Or(nil) {
		reasons = append(reasons, string(c.Reason))
	}
	add("degraded: ", strings.Join(reasons, ", "))
	if migration, ok := protocol.MigrationAttr.Get(n).LastKnown(); ok {
		notes = append(notes, fmt.Sprintf("migrating Prometheus data, %d of %d blocks", migration.Done, migration.Blocks))
	}
	if progress, ok := protocol.CatchUpField.Get(n).LastKnown(); ok {
		notes = append(notes, catchUpNote(progress))
	}
	return strings.ReplaceAll(strings.Join(notes, "; "), "\n", " ")
}

func catchUpNote(p protocol.CatchUpProgress) string {
	note := "fetching a snapshot"
	if p.Source != "" {
		note += " from node " + p.Source
	}
	if p.FetchBytes > 0 {
		note += fmt.Sprintf(", %s of %s (%d%%)", humanize.IBytes(uint64(p.FetchedBytes)), humanize.IBytes(uint64(p.FetchBytes)), 100*p.FetchedBytes/p.FetchBytes)
	}
	if p.Step.Step != "" {
		note += " (" + p.Step.String() + ")"
	}
	if p.Err != "" {
		note += "; the last attempt failed: " + p.Err
	}
	return note
}

func transferLeaderCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion transfer-leader", "Transfer leadership to another node. The server must run with --web.enable-admin-api.")
	id := app.Flag("id", "ID of the new leader, which must be a live voter that has caught up. Default: the best candidate.").String()
	node := addNodeFlags(app)
	return cli.Job{App: app, Node: node, Action: "transferring leadership", Work: func(ctx context.Context) error {
		result, err := client.PostForm[struct {
			Leader string `json:"leader"`
		}](ctx, node.Endpoint, "api/v1/admin/cluster/transfer_leader", url.Values{"id": {*id}})
		if err == nil {
			fmt.Fprintf(stdout, "node %s is now the leader\n", result.Leader)
		}
		return err
	}}
}

func removePeerCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion remove-peer", "Remove a live or dead node from the cluster, so that it no longer counts toward the quorum. To shrink a cluster, first remove the node and then stop it. "+
		"A removed node joins again only with an empty data directory. The server must run with --web.enable-admin-api.")
	id := app.Flag("id", "ID of the node to remove, as shown by \"deucalion peers\".").Required().String()
	force := app.Flag("force", "Remove the node even if it is the last voter that has a setting in effect. The other nodes' own values then take effect, which can delete samples.").Bool()
	node := addNodeFlags(app)
	return cli.Job{App: app, Node: node, Action: "removing the node", Work: func(ctx context.Context) error {
		form := url.Values{"id": {*id}}
		if *force {
			form.Set("force", "true")
		}
		result, err := client.PostForm[protocol.Removal](ctx, node.Endpoint, "api/v1/admin/cluster/remove_peer", form)
		if err == nil {
			printRemoval(stdout, *id, result)
		}
		return err
	}}
}

func printRemoval(w io.Writer, id string, r *protocol.Removal) {
	fmt.Fprintf(w, "node %s removed at log index %d; voters now: %s\n", id, r.Index, strings.Join(r.Voters, ", "))
	if len(r.Released) > 0 {
		fmt.Fprintf(w, "warning: node %s was the last voter with the values in effect of %s. The remaining nodes' own values count from now on. "+
			"If that is a mistake, give them the flags and files of node %s. Samples that a size limit has dropped do not return.\n", id, strings.Join(r.Released, ", "), id)
	}
	if r.Running {
		fmt.Fprintf(w, "Node %s is still running but no longer participates. Stop it and disable its service.\n", id)
	}
	if len(r.Voters) == 2 {
		fmt.Fprintln(w, "Both voters are needed for a quorum. Add a node, or remove one more.")
	}
}
