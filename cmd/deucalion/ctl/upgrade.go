// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
)

func confirmUpgradeCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion confirm-upgrade", "Raise the log format level of an upgraded cluster, which turns on the features that need it. "+
		"The previous version then refuses the data directories, so the upgrade can no longer be undone. "+
		"All nodes must be up and upgraded. The server must run with --web.enable-admin-api.")
	node := addNodeFlags(app)
	return cli.Job{App: app, Node: node, Action: "confirming the upgrade", Work: func(ctx context.Context) error {
		result, err := client.PostForm[protocol.UpgradeConfirmation](ctx, node.Endpoint, "api/v1/admin/cluster/confirm_upgrade", nil)
		switch {
		case err != nil:
		case result.Raised:
			fmt.Fprintf(stdout, "upgrade confirmed: the log format level is now %d\n", result.Level)
		default:
			fmt.Fprintf(stdout, "nothing to confirm: the log format level is already %d\n", result.Level)
		}
		return err
	}}
}

// printVersions prints the versions of the nodes, and whether their upgrade can be undone.
func printVersions(w io.Writer, a *api.ClusterStatus) {
	nodesWith := map[string][]string{}
	for _, n := range a.Nodes {
		if n.Version != "" {
			nodesWith[n.Version] = append(nodesWith[n.Version], n.ID)
		}
	}
	var parts []string
	for _, version := range slices.Sorted(maps.Keys(nodesWith)) {
		where := strings.Join(nodesWith[version], ", ")
		if len(nodesWith[version]) == len(a.Nodes) {
			where = "all nodes"
		}
		parts = append(parts, fmt.Sprintf("version %s on %s", version, where))
	}
	if len(parts) > 0 {
		fmt.Fprintf(w, "%s; log format level %d\n", strings.Join(parts, "; "), a.Level)
	}
	if held := a.HeldUpgrade; held != nil {
		fmt.Fprintf(w, "the level is held, so the cluster can go back to %s until %s; deucalion confirm-upgrade raises it to %d now\n",
			held.Release, held.Until.UTC().Format(time.RFC3339), held.Level)
	}
}
