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
	"time"

	"github.com/alecthomas/kingpin/v2"
	"github.com/dustin/go-humanize"
	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// cardinalityTimeout exceeds the server's default query timeout, whose error is more specific.
const cardinalityTimeout = 5 * time.Minute

func cardinalityCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion cardinality", "Show the jobs, metrics and labels that fill the database, with active series, new series per hour and estimated bytes.")
	match := app.Flag("match", `Series selector, for example {job="node"}. Repeatable. Default: all series.`).Strings()
	var start, end pastTime
	app.Flag("start", "Start of the time range: "+pastTimeFormats+". Default: an hour before the end.").SetValue(&start)
	app.Flag("end", "End of the time range, in the same formats. Default: the newest sample.").SetValue(&end)
	by := app.Flag("by", "Label by whose values the first table groups the series.").Default(model.JobLabel).String()
	order := app.Flag("sort", "Figure to rank by: series, churn or bytes.").Default("series").Enum("series", "churn", "bytes")
	limit := app.Flag("limit", "Maximum number of rows in each table.").Default("10").Int()
	consistency := app.Flag("consistency", "Read consistency: local, which needs no quorum, bounded or linearizable. Default: that of the node.").
		Enum("local", "bounded", "linearizable")
	node := addNodeFlags(app)
	asJSON := cli.OutputFlag(app)
	app.Action(func(*kingpin.ParseContext) error {
		if *limit < 1 {
			return errors.New("--limit must be at least 1")
		}
		return nil
	})
	return cli.Job{App: app, Node: node, Action: "counting series", Work: func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, cardinalityTimeout)
		defer cancel()
		params := url.Values{
			"match[]": *match, "start": {start.param}, "end": {end.param}, "focusLabel": {*by}, "sortBy": {*order}, "limit": {strconv.Itoa(*limit)},
		}
		if *consistency != "" {
			params.Set("consistency", *consistency)
		}
		status, err := client.Get[querier.CardinalityStatus](ctx, node.Endpoint, "api/v1/status/tsdb", params)
		if err != nil {
			return err
		}
		cli.PrintWarnings(stderr, status.Warnings)
		if asJSON() {
			return cli.PrintJSON(stdout, status)
		}
		return printCardinality(stdout, status, *by)
	}}
}

func printCardinality(w io.Writer, s *querier.CardinalityStatus, by string) error {
	span := fmt.Sprintf("from %s to %s", timeutil.FormatMillis(s.HeadStats.MinTime), timeutil.FormatMillis(s.HeadStats.MaxTime))
	if s.TotalSeries == 0 {
		_, err := fmt.Fprintf(w, "No matching series has a sample %s.\n", span)
		return err
	}
	fmt.Fprintf(w, "%d active series %s, %.1f new per hour, an estimated %s on each node.\n\n",
		s.TotalSeries, span, s.NewSeriesPerHour, humanize.IBytes(uint64(s.EstimatedBytes)))
	err := errors.Join(printSeriesGroups(w, strings.ToUpper(by), s.SeriesCountByFocusLabelValue), printSeriesGroups(w, "METRIC", s.SeriesCountByMetricName))
	t := cli.NewTable(w, "LABEL", "VALUES")
	for _, label := range s.LabelValueCountByLabelName {
		t.Row(label.Name, label.Value)
	}
	return errors.Join(err, t.Flush())
}

func printSeriesGroups(w io.Writer, title string, groups []querier.Group) error {
	if len(groups) == 0 {
		return nil
	}
	t := cli.NewTable(w, title, "ACTIVE SERIES", "NEW PER HOUR", "ESTIMATED BYTES")
	for _, g := range groups {
		t.Row(cmp.Or(g.Name, "(none)"), g.Value, fmt.Sprintf("%.1f", g.NewSeriesPerHour), humanize.IBytes(uint64(g.EstimatedBytes)))
	}
	t.Row()
	return t.Flush()
}
