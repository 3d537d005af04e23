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
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/api/admin"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

func quarantineListCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion quarantine ls", "List the quarantined work of a cluster. The server must run with --web.enable-admin-api.")
	node := addNodeFlags(app)
	asJSON := cli.OutputFlag(app)
	return cli.Job{App: app, Node: node, Action: "listing the quarantined work", Work: func(ctx context.Context) error {
		list, err := client.Get[admin.QuarantineList](ctx, node.Endpoint, "api/v1/admin/cluster/quarantine", nil)
		if err != nil {
			return err
		}
		if asJSON() {
			return cli.PrintJSON(stdout, quarantinesJSON(list))
		}
		if len(list.Work) == 0 {
			fmt.Fprintln(stdout, "nothing is quarantined")
			return nil
		}
		t := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
		fmt.Fprintln(t, "ID\tKIND\tCRASHED\tREJECTED BY\tUNTIL\tNAME")
		for _, w := range list.Work {
			fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%q\n", w.ID, w.Kind, strings.Join(w.Nodes, ","),
				cmp.Or(strings.Join(w.OnlyOn, ","), "all"), timeutil.FormatMillis(w.Until.UnixMilli()), w.Name)
		}
		return t.Flush()
	}}
}

func quarantineLiftCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion quarantine lift", "Let quarantined work run again on all nodes. If it did cause the crashes, it can crash two more nodes. "+
		"The server must run with --web.enable-admin-api.")
	id := app.Flag("id", "ID of the work, as shown by \"deucalion quarantine ls\".").String()
	all := app.Flag("all", "Lift every quarantine.").Bool()
	node := addNodeFlags(app)
	app.Action(func(*kingpin.ParseContext) error {
		if *all == (*id != "") {
			return errors.New("provide either --id or --all")
		}
		return nil
	})
	return cli.Job{App: app, Node: node, Action: "lifting the quarantine", Work: func(ctx context.Context) error {
		lifted, err := client.PostForm[admin.QuarantineList](ctx, node.Endpoint, "api/v1/admin/cluster/quarantine/lift",
			url.Values{"id": {*id}, "all": {strconv.FormatBool(*all)}})
		if err != nil {
			return err
		}
		if len(lifted.Work) == 0 {
			fmt.Fprintln(stdout, "nothing is quarantined")
		}
		for _, w := range lifted.Work {
			fmt.Fprintf(stdout, "lifted %s: %s %q\n", w.ID, w.Kind, w.Name)
		}
		return nil
	}}
}
