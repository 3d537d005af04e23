// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/fsm/usersnapshot"
)

func snapshotListCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion snapshot list", "List the user snapshots of all nodes. The server must run with --web.enable-admin-api.")
	node := addNodeFlags(app)
	asJSON := cli.OutputFlag(app)
	return cli.Job{App: app, Node: node, Action: "listing the snapshots", Work: func(ctx context.Context) error {
		list, err := getAndWarn[[]usersnapshot.Info](ctx, node.Endpoint, "api/v1/admin/tsdb/snapshots", nil, stderr)
		if err != nil {
			return err
		}
		if asJSON() {
			return cli.PrintJSON(stdout, orEmpty(*list))
		}
		if len(*list) == 0 {
			fmt.Fprintln(stdout, "no snapshots")
			return nil
		}
		t := cli.NewTable(stdout, "NAME", "STATE", "NODES")
		for _, s := range *list {
			t.Row(s.Name, s.State, strings.Join(s.Nodes, ","))
		}
		return t.Flush()
	}}
}

func snapshotDeleteCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion snapshot delete", "Delete user snapshots on all nodes. The server must run with --web.enable-admin-api.")
	names := app.Arg("name", "Name of a snapshot, as shown by \"deucalion snapshot list\".").Required().Strings()
	node := addNodeFlags(app)
	return cli.Job{App: app, Node: node, Action: "deleting the snapshot", Work: func(ctx context.Context) error {
		for _, name := range *names {
			params := url.Values{"name": {name}}
			deleted, err := callAndWarn[usersnapshot.Deletion](ctx, node.Endpoint, http.MethodPost, "api/v1/admin/tsdb/snapshots/delete", params, stderr)
			if err != nil {
				return err
			}
			if len(deleted.Nodes) == 0 {
				fmt.Fprintf(stdout, "no node that responds has the snapshot %s\n", name)
				continue
			}
			fmt.Fprintf(stdout, "deleted snapshot %s on %s\n", name, cli.Printable(strings.Join(deleted.Nodes, ", ")))
		}
		return nil
	}}
}
