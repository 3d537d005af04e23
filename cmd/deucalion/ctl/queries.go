// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kingpin/v2"
	"github.com/dustin/go-humanize"
	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/querystats"
)

func queriesListCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion queries list", "List the running and waiting queries of all nodes. The server must have roles or --web.enable-admin-api.")
	node := addNodeFlags(app)
	asJSON := cli.OutputFlag(app)
	return cli.Job{App: app, Node: node, Action: "listing the active queries", Work: func(ctx context.Context) error {
		active, err := getAndWarn[[]querystats.Active](ctx, node.Endpoint, "api/v1/status/active_queries", nil, stderr)
		if err != nil {
			return err
		}
		if asJSON() {
			return cli.PrintJSON(stdout, orEmpty(*active))
		}
		if len(*active) == 0 {
			fmt.Fprintln(stdout, "no active queries")
			return nil
		}
		t := cli.NewTable(stdout, "ID", "STATE", "AGE", "MEMORY", "KIND", "CALLER", "QUERY")
		for _, q := range *active {
			if q.WaitingFor != "" {
				q.State += " for " + q.WaitingFor
			}
			t.Row(q.ID, q.State, q.Duration, humanize.IBytes(uint64(q.MemoryBytes)), q.Kind, queryCaller(q.Subject, q.Caller), q.Query)
		}
		return t.Flush()
	}}
}

func queriesTopCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion queries top", "Rank the queries and rules that have recently finished on any node. The server must have roles or --web.enable-admin-api.")
	by := app.Flag("by", "Ranking: cpu (total CPU time), memory (peak) or count.").Default("cpu").Enum("cpu", "memory", "count")
	since := app.Flag("since", "Period to cover, at most 1h.").Default("10m").Duration()
	limit := app.Flag("limit", "Number of queries, at most 100.").Default("20").Int()
	node := addNodeFlags(app)
	asJSON := cli.OutputFlag(app)
	app.Action(func(*kingpin.ParseContext) error {
		if *since < time.Second || *since > querystats.MaxLifetime {
			return fmt.Errorf("--since must be between 1s and %s", model.Duration(querystats.MaxLifetime))
		}
		if *limit < 1 || *limit > querystats.MaxTopN {
			return fmt.Errorf("--limit must be between 1 and %d", querystats.MaxTopN)
		}
		return nil
	})
	return cli.Job{App: app, Node: node, Action: "ranking the queries", Work: func(ctx context.Context) error {
		params := url.Values{"topN": {strconv.Itoa(*limit)}, "maxLifetime": {model.Duration(*since).String()}}
		top, err := getAndWarn[querystats.Rankings](ctx, node.Endpoint, "api/v1/status/top_queries", params, stderr)
		if err != nil {
			return err
		}
		ranking := map[string][]querystats.Total{"cpu": top.ByCPU, "memory": top.ByMemory, "count": top.ByCount}[*by]
		if asJSON() {
			return cli.PrintJSON(stdout, orEmpty(ranking))
		}
		if len(ranking) == 0 {
			fmt.Fprintln(stdout, "no queries have finished in the last", model.Duration(*since))
			return nil
		}
		t := cli.NewTable(stdout, "TOTAL CPU", "PEAK MEMORY", "COUNT", "RANGE", "KIND", "LAST CALLER", "QUERY")
		for _, q := range ranking {
			span := "-"
			if q.TimeRangeSeconds > 0 {
				span = model.Duration(time.Duration(q.TimeRangeSeconds) * time.Second).String()
			}
			t.Row(fmt.Sprintf("%.3fs", q.CPUSeconds), humanize.IBytes(uint64(q.PeakMemoryBytes)), q.Count, span,
				q.Kind, queryCaller(q.Subject, q.Caller), q.Query)
		}
		return t.Flush()
	}}
}

func queriesCancelCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion queries cancel", "Cancel a query on any node. The server must run with --web.enable-admin-api.")
	id := app.Flag("id", `ID of the query, as shown by "deucalion queries list".`).Required().String()
	node := addNodeFlags(app)
	asJSON := cli.OutputFlag(app)
	return cli.Job{App: app, Node: node, Action: "canceling the query", Work: func(ctx context.Context) error {
		q, err := client.PostForm[querystats.Active](ctx, node.Endpoint, "api/v1/admin/queries/cancel", url.Values{"id": {*id}})
		if err != nil {
			return err
		}
		if asJSON() {
			return cli.PrintJSON(stdout, q)
		}
		fmt.Fprintf(stdout, "canceled %s: %s\n", cli.Printable(q.ID), cli.Printable(cmp.Or(q.Query, q.Kind)))
		return nil
	}}
}

// queryCaller summarizes the origin of a query for a table.
func queryCaller(s querystats.Subject, c querystats.Caller) string {
	agent, _, _ := strings.Cut(c.UserAgent, " ")
	var parts []string
	for _, field := range []struct{ label, value string }{
		{"group=", s.RuleGroup},
		{"rule=", s.Rule},
		{"user=", c.User},
		{"", cmp.Or(c.ForwardedFor, c.RemoteAddr)},
		{"", agent},
		{"grafana_user=", c.GrafanaUser},
		{"dashboard=", c.Dashboard},
		{"panel=", c.Panel},
	} {
		if field.value != "" {
			parts = append(parts, field.label+field.value)
		}
	}
	return strings.Join(parts, " ")
}
