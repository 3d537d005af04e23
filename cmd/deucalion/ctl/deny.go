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
	"slices"
	"strconv"
	"strings"

	"github.com/alecthomas/kingpin/v2"
	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/api/admin"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/fsm/deny"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/querystats"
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
	app := kingpin.New("deucalion deny queries", "Cancel and refuse one query, the queries that match a pattern, or those of a dashboard, "+
		"on all nodes, until the rule expires. Lists the recent queries that the rule matches. "+denyNeedsAdminAPI)
	var target deny.Target
	app.Flag("query", `A whole query, in any layout or as shown by "deucalion queries top".`).PlaceHolder("PROMQL").StringVar(&target.Query)
	app.Flag("pattern", "Regular expression that matches any part of a query's text.").PlaceHolder("REGEXP").StringVar(&target.Pattern)
	app.Flag("dashboard", `UID of a Grafana dashboard, as shown by "deucalion queries top".`).PlaceHolder("UID").StringVar(&target.Dashboard)
	app.Action(func(*kingpin.ParseContext) error {
		given := slices.DeleteFunc([]string{target.Query, target.Pattern, target.Dashboard}, func(s string) bool { return s == "" })
		if len(given) != 1 {
			return errors.New("provide one of --query, --pattern and --dashboard")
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
		add := func(confirmed bool) (*admin.AddedDenyRule, error) {
			params := url.Values{"for": {lifetime.String()}, "reason": {*reason}, "allow_all": {strconv.FormatBool(confirmed)}}
			return postDenyRule(ctx, node.Endpoint, *target, params, stderr)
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
		fmt.Fprintf(stdout, "Rule %s is in force until %s. To end it sooner, run: deucalion deny remove %[1]s\n",
			rule.ID, timeutil.FormatMillis(rule.Expires.UnixMilli()))
		return printRecentMatches(stdout, rule.Matches)
	}}
}

// postDenyRule sends the target in the body, because it can be too long for a load balancer's URLs.
func postDenyRule(ctx context.Context, node client.Endpoint, t deny.Target, params url.Values, stderr io.Writer) (*admin.AddedDenyRule, error) {
	target := url.Values{"selector": {t.Selector}, "query": {t.Query}, "pattern": {t.Pattern}, "dashboard": {t.Dashboard}}
	header := map[string]string{"Content-Type": "application/x-www-form-urlencoded"}
	body := strings.NewReader(target.Encode())
	resp, err := client.ReadResponse[admin.AddedDenyRule](
		client.Do(ctx, node.WithQuery(params), http.MethodPost, "api/v1/admin/deny_rules/add", header, body))
	cli.PrintWarnings(stderr, resp.Warnings)
	refusal, isRefusal := errors.AsType[*client.StatusError](err)
	if isRefusal && t.Query != "" && strings.Contains(refusal.Message, "provide exactly one of") {
		return nil, errors.New("the node's version does not know --query; send the command to a node that is already upgraded")
	}
	return resp.Data, err
}

func printRecentMatches(w io.Writer, matches *admin.RecentMatches) error {
	if matches == nil {
		return nil
	}
	if matches.Total == 0 {
		_, err := fmt.Fprintln(w, `It matches no recent query. Unless the query was already refused, compare the rule with "deucalion queries top".`)
		return err
	}
	fmt.Fprintln(w, "It matches these recent queries:")
	t := cli.NewTable(w, "TOTAL CPU", "COUNT", "QUERY")
	for _, q := range matches.Queries {
		t.Row(fmt.Sprintf("%.3fs", q.CPUSeconds), q.Count, q.Query)
	}
	if matches.Total > len(matches.Queries) {
		t.Row("", "", fmt.Sprintf("and %d more", matches.Total-len(matches.Queries)))
	}
	return t.Flush()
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
			case r.Query != "":
				kind = "query"
			case r.Pattern != "":
				kind = "queries"
			case r.Dashboard != "":
				kind = "dashboard"
			}
			match := cmp.Or(r.Selector, querystats.Shorten(r.Query), r.Pattern, r.Dashboard)
			t.Row(r.ID, kind, match, timeutil.FormatMillis(r.Expires.UnixMilli()),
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
