// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strconv"

	"github.com/alecthomas/kingpin/v2"
	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/fsm/deny"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const denyNeedsAdminAPI = "The server must run with --web.enable-admin-api."

func denySamplesCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion deny samples", "Drop the scraped and pushed samples that match a selector, on all nodes, until the rule expires. "+
		"Senders do not resend them. "+denyNeedsAdminAPI)
	var target deny.Target
	app.Arg("selector", `Series selector, for example {namespace="search"}.`).Required().StringVar(&target.Selector)
	return addDenyRuleJob(app, &target, "matches every series, or uses an external or replica label, which stored series lack", stdout, stderr)
}

func denyQueriesCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion deny queries", "Cancel and refuse the queries that match a pattern or come from a dashboard, on all nodes, "+
		"until the rule expires. "+denyNeedsAdminAPI)
	var target deny.Target
	app.Flag("pattern", "Any part of the query's text, or a regular expression that matches it.").PlaceHolder("REGEXP").StringVar(&target.Pattern)
	app.Flag("dashboard", `UID of a Grafana dashboard, as shown by "deucalion queries top".`).PlaceHolder("UID").StringVar(&target.Dashboard)
	app.Action(func(*kingpin.ParseContext) error {
		if (target.Pattern == "") == (target.Dashboard == "") {
			return errors.New("provide either --pattern or --dashboard")
		}
		return nil
	})
	return addDenyRuleJob(app, &target, "matches every query", stdout, stderr)
}

// addDenyRuleJob defines the flags that all rules have. doubts completes the help of --allow-all.
func addDenyRuleJob(app *kingpin.Application, target *deny.Target, doubts string, stdout, stderr io.Writer) cli.Job {
	var lifetime model.Duration
	app.Flag("for", fmt.Sprintf("Time until the rule expires, at most %s. To change it, repeat the command.", model.Duration(deny.MaxDuration))).
		Default(model.Duration(deny.DefaultDuration).String()).SetValue(&lifetime)
	reason := app.Flag("reason", "Explanation for other users, who see it in the web UI and in errors.").String()
	allowAll := app.Flag("allow-all", "Do not ask for confirmation if the rule "+doubts+".").Bool()
	node := addNodeFlags(app)
	asJSON := cli.OutputFlag(app)
	return cli.Job{App: app, Node: node, Action: "adding the deny rule", Work: func(ctx context.Context) error {
		add := func(confirmed bool) (*deny.Rule, error) {
			return callAndWarn[deny.Rule](ctx, node.Endpoint, http.MethodPost, "api/v1/admin/deny_rules/add", url.Values{
				"selector": {target.Selector}, "pattern": {target.Pattern}, "dashboard": {target.Dashboard},
				"for": {lifetime.String()}, "reason": {*reason}, "allow_all": {strconv.FormatBool(confirmed)},
			}, stderr)
		}
		rule, err := add(*allowAll)
		refusal, isRefusal := errors.AsType[*client.StatusError](err)
		if isRefusal && refusal.Code == http.StatusPreconditionRequired && !asJSON() {
			cli.PrintWarnings(stderr, []string{refusal.Message})
			if !confirmed(ctx, bufio.NewReader(os.Stdin), stderr, "deny anyway") {
				return errors.New("not confirmed, so no rule was added")
			}
			rule, err = add(true)
		}
		switch {
		case err != nil:
			return err
		case asJSON():
			return cli.PrintJSON(stdout, rule)
		}
		_, err = fmt.Fprintf(stdout, "Rule %s is in force until %s. To end it sooner, run: deucalion deny remove %[1]s\n",
			rule.ID, timeutil.FormatMillis(rule.Expires.UnixMilli()))
		return err
	}}
}

func denyListCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion deny list", "List the deny rules that are in force.")
	node := addNodeFlags(app)
	asJSON := cli.OutputFlag(app)
	return cli.Job{App: app, Node: node, Action: "listing the deny rules", Work: func(ctx context.Context) error {
		rules, err := client.Get[[]deny.Rule](ctx, node.Endpoint, "api/v1/status/deny_rules", nil)
		switch {
		case err != nil:
			return err
		case asJSON():
			return cli.PrintJSON(stdout, orEmpty(*rules))
		case len(*rules) == 0:
			fmt.Fprintln(stdout, "no deny rules")
			return nil
		}
		t := cli.NewTable(stdout, "ID", "DENIES", "MATCH", "UNTIL", "ADDED BY", "REASON")
		for _, r := range *rules {
			kind := "samples"
			switch {
			case r.Pattern != "":
				kind = "queries"
			case r.Dashboard != "":
				kind = "dashboard"
			}
			t.Row(r.ID, kind, cmp.Or(r.Selector, r.Pattern, r.Dashboard), timeutil.FormatMillis(r.Expires.UnixMilli()),
				cmp.Or(r.AddedBy, "-"), cmp.Or(r.Reason, "-"))
		}
		return t.Flush()
	}}
}

func denyRemoveCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion deny remove", "Remove a deny rule from all nodes. "+denyNeedsAdminAPI)
	id := app.Arg("id", `ID of the rule, as shown by "deucalion deny list".`).Required().String()
	node := addNodeFlags(app)
	return cli.Job{App: app, Node: node, Action: "removing the deny rule", Work: func(ctx context.Context) error {
		rule, err := callAndWarn[deny.Rule](ctx, node.Endpoint, http.MethodPost, "api/v1/admin/deny_rules/remove", url.Values{"id": {*id}}, stderr)
		if err != nil {
			return err
		}
		_, err = fmt.Fprintf(stdout, "Removed rule %s.\n", rule.ID)
		return err
	}}
}
