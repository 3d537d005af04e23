// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/url"
	"strings"
	"text/tabwriter"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/snapshots"
	"github.com/deucaliondb/deucalion/history/adopt"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/attribute"
)

var (
	migrationAttr = attribute.NewKey[adopt.Progress]("adopting")
	catchUpField  = attribute.NewField[snapshots.Progress]("catch_up")
)

func runPeers(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	app := kingpin.New("deucalion peers", "List the nodes of a cluster, as one of them sees them. There need not be a leader.")
	base := nodeURL(app)
	return runCommand(ctx, app, args, stdout, stderr, "listing the nodes", func(ctx context.Context) error {
		answer, err := client.Get[api.ClusterStatus](ctx, *base, "api/v1/cluster", nil)
		if err == nil {
			printPeers(stdout, answer)
		}
		return err
	})
}

func printPeers(w io.Writer, a *api.ClusterStatus) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "NODE\tROLE\tVOTER\tALIVE\tADDRESS\tHTTP\tAPPLIED\tLAG\tNOTES")
	for _, n := range a.Nodes {
		applied, lag := fmt.Sprint(n.AppliedIndex), fmt.Sprint(n.Lag)
		if n.Role == peers.RoleUnreachable {
			applied, lag = "-", "-"
		}
		fmt.Fprintf(t, "%s\t%s\t%t\t%t\t%s\t%s\t%s\t%s\t%s\n", n.ID, n.Role, n.Voter, n.Alive, cmp.Or(n.Address, "-"), cmp.Or(n.HTTPAddress, "-"), applied, lag, cmp.Or(peerNotes(n), "-"))
	}
	_ = t.Flush() // stdout is gone if this fails
	fmt.Fprintf(w, "leader %s, cluster %s\n", cmp.Or(a.Leader, "unknown"), cmp.Or(a.ClusterID, "unknown"))
	if why := peers.QuorumOf(a.Nodes).Warning(); why != "" {
		fmt.Fprintf(w, "warning: %s\n", why)
	}
	for _, why := range cluster.SettingsWarnings(a.Nodes) {
		fmt.Fprintf(w, "warning: %s\n", why)
	}
}

// peerNotes tells what is not as it should be.
func peerNotes(n peers.Status) string {
	var notes []string
	add := func(what, why string) {
		if why != "" {
			notes = append(notes, what+why)
		}
	}
	add("no vote: ", n.Recovering)
	add("disk ", n.Disk)
	add("damaged: ", n.Damaged)
	add("", n.Err)
	if old, ok := migrationAttr.Get(n).LastKnown(); ok {
		notes = append(notes, fmt.Sprintf("adopting old data, %d of %d blocks", old.Done, old.Blocks))
	}
	if catchUpField.Get(n).Reported() {
		notes = append(notes, "fetching a snapshot")
	}
	return strings.ReplaceAll(strings.Join(notes, "; "), "\n", " ")
}

func runTransferLeader(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	app := kingpin.New("deucalion transfer-leader", "Move the leadership to another node. The server must run with --web.enable-admin-api.")
	id := app.Flag("id", "Node that shall lead: a voter that is alive and has caught up. Default: the best of them.").String()
	base := nodeURL(app)
	return runCommand(ctx, app, args, stdout, stderr, "moving the leadership", func(ctx context.Context) error {
		answer, err := client.PostForm[struct {
			Leader string `json:"leader"`
		}](ctx, *base, "api/v1/admin/cluster/transfer_leader", url.Values{"id": {*id}})
		if err == nil {
			fmt.Fprintf(stdout, "node %s leads\n", answer.Leader)
		}
		return err
	})
}

func runRemovePeer(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	app := kingpin.New("deucalion remove-peer", "Remove a node from the cluster, dead or alive, so that it no longer counts for the majority. To shrink a cluster, remove a node first and stop it then. "+
		"A removed node joins again when it is restarted. The server must run with --web.enable-admin-api.")
	id := app.Flag("id", "Node to remove, as deucalion peers shows it.").Required().String()
	base := nodeURL(app)
	return runCommand(ctx, app, args, stdout, stderr, "removing the node", func(ctx context.Context) error {
		answer, err := client.PostForm[cluster.Removal](ctx, *base, "api/v1/admin/cluster/remove_peer", url.Values{"id": {*id}})
		if err == nil {
			printRemoval(stdout, *id, answer)
		}
		return err
	})
}

func printRemoval(w io.Writer, id string, r *cluster.Removal) {
	fmt.Fprintf(w, "node %s removed at log index %d; voters now: %s\n", id, r.Index, strings.Join(r.Voters, ", "))
	if r.Running {
		fmt.Fprintf(w, "Node %s still runs and takes no part. It joins again when it is restarted: stop it, and disable its service.\n", id)
	}
	if len(r.Voters) == 2 {
		fmt.Fprintln(w, "Both voters are needed to write. Add a node, or remove one more.")
	}
}
