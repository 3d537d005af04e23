// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"time"

	"github.com/alecthomas/kingpin/v2"
	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/query/usage"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

const (
	metricUsagePath    = "api/v1/status/metric_names_stats"
	metricUsageTimeout = time.Minute
)

func metricUsageCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion metric-usage", "List each metric with its series, and when a query, rule, remote read or federation last used it. "+
		`"deucalion metric-usage drop-rules" prints the rules that drop metrics.`)
	name := app.Flag("name", "Regular expression that must match a part of the metric name.").PlaceHolder("<regex>").Default("").Regexp()
	unused := app.Flag("unused", "List only the metrics without a recorded use.").Bool()
	var unusedFor model.Duration
	app.Flag("unused-for", "List only the metrics without a use in this time, such as 30d. 0 lists all.").PlaceHolder("<duration>").SetValue(&unusedFor)
	limit := app.Flag("limit", "Maximum number of metrics. 0 lists all.").Default("1000").Int()
	node := addNodeFlags(app)
	asJSON := cli.OutputFlag(app)
	return cli.Job{App: app, Node: node, Action: "listing the usage of metrics", Work: func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, metricUsageTimeout)
		defer cancel()
		params := url.Values{"match_pattern": {(*name).String()}, "limit": {strconv.Itoa(*limit)}}
		if *unused {
			params.Set("le", "0")
		}
		if unusedFor != 0 {
			params.Set("unused_for", unusedFor.String())
			hint := expiry.MonthsHint(unusedFor.String())
			if hint != "" {
				cli.PrintWarnings(stderr, []string{"--unused-for=" + hint})
			}
		}
		report, err := client.Get[usage.Report](ctx, node.Endpoint, metricUsagePath, params)
		if err != nil {
			return err
		}
		cli.PrintWarnings(stderr, report.Warnings)
		if asJSON() {
			return cli.PrintJSON(stdout, report)
		}
		return printMetricUsage(stdout, report)
	}}
}

func printMetricUsage(w io.Writer, r *usage.Report) error {
	t := cli.NewTable(w, "SERIES", "LAST USED", "METRIC")
	for _, m := range r.Records {
		switch {
		case m.LastUse == nil:
			t.Row(m.Series, "unknown", m.Name)
		case *m.LastUse == 0:
			t.Row(m.Series, "unused", m.Name)
		default:
			t.Row(m.Series, timeutil.FormatMillis(*m.LastUse*1000), m.Name)
		}
	}
	if err := t.Flush(); err != nil {
		return err
	}
	if len(r.Records) < r.Matched {
		fmt.Fprintf(w, "showing %d of %d metrics; --limit=0 lists all\n", len(r.Records), r.Matched)
	}
	if r.Since != nil {
		fmt.Fprintf(w, "usage has been recorded since %s\n", timeutil.FormatMillis(*r.Since*1000))
	}
	forwards := "no samples"
	if r.RemoteWrite {
		forwards = "samples to another system, whose use of them is not recorded"
	}
	_, err := fmt.Fprintln(w, "remote_write forwards", forwards)
	return err
}

func dropRulesCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion metric-usage drop-rules", "Print the metric_relabel_configs that drop metrics from a scrape job. This changes nothing. "+
		"They do not drop samples that are received by remote write or OTLP, or recorded by a rule.")
	names := app.Arg("metric", "Exact metric names.").Required().Strings()
	node := addNodeFlags(app)
	asJSON := cli.OutputFlag(app)
	return cli.Job{App: app, Node: node, Action: "creating the drop rules", Work: func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, metricUsageTimeout)
		defer cancel()
		rules, err := client.PostForm[usage.DropRules](ctx, node.Endpoint, metricUsagePath+"/drop_rules", url.Values{"metric[]": *names})
		if err != nil {
			return err
		}
		cli.PrintWarnings(stderr, rules.Warnings)
		if asJSON() {
			return cli.PrintJSON(stdout, rules)
		}
		_, err = io.WriteString(stdout, rules.YAML)
		return err
	}}
}
