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
	"time"

	"github.com/alecthomas/kingpin/v2"
	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
)

// defaultQueryPoints is the number of steps of a range query without --step, as in promtool.
const defaultQueryPoints = 250

// addConsistencyFlag adds --consistency. Its value is empty unless the flag is given.
func addConsistencyFlag(app *kingpin.Application) *string {
	return app.Flag("consistency", "Consistency level: linearizable, bounded, or local, which needs no quorum. The default is that of the server.").
		Enum("linearizable", "bounded", "local")
}

func queryCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion query", "Print the result of an instant query, or with --start of a range query.")
	expr := app.Arg("expr", "PromQL expression. If it starts with a minus, put it last, after --.").Required().String()
	at := pastTime{expectsMinutes: true}
	start, end := at, at
	var step model.Duration
	app.Flag("time", "Time of an instant query, as "+pastTimeFormats+". The default is now.").SetValue(&at)
	app.Flag("start", "Start of a range query, in the same formats.").SetValue(&start)
	app.Flag("end", "End of a range query, in the same formats. The default is now.").SetValue(&end)
	app.Flag("step", "Step of a range query. The default gives at most 250 steps.").PlaceHolder("DURATION").SetValue(&step)
	consistency := addConsistencyFlag(app)
	output := app.Flag("output", "Output format: text, csv or json.").Short('o').Default("text").Enum("text", "csv", "json")
	node := addNodeFlags(app)
	app.Action(func(*kingpin.ParseContext) error {
		switch {
		case start.param != "" && at.param != "":
			return errors.New("--time and --start exclude each other")
		case start.param == "" && (end.param != "" || step != 0):
			return errors.New("--end and --step need --start; an instant query has --time")
		}
		return nil
	})
	return cli.Job{App: app, Node: node, Action: "querying", Work: func(ctx context.Context) error {
		path, params := "api/v1/query", url.Values{"time": {at.param}}
		if start.param != "" {
			path, params = "api/v1/query_range", rangeParams(start, end, step)
		}
		params.Set("query", *expr)
		if *consistency != "" {
			params.Set("consistency", *consistency)
		}
		resp, err := client.ReadResponse[queryData](postForm(ctx, node.Endpoint, path, params))
		cli.PrintWarnings(stderr, resp.Warnings)
		if err != nil {
			return err
		}
		if *output == "json" {
			return cli.PrintJSON(stdout, resp.Data)
		}
		result, err := resp.Data.series()
		if err != nil {
			return fmt.Errorf("decode the result: %w", err)
		}
		if *output == "csv" {
			return printQueryCSV(stdout, result)
		}
		if len(result) == 0 {
			fmt.Fprintln(stderr, "the result is empty")
			return nil
		}
		return printQueryTable(stdout, result, resp.Data.ResultType == model.ValMatrix)
	}}
}

func rangeParams(start, end pastTime, step model.Duration) url.Values {
	if end.param == "" {
		end.setTime(time.Now())
	}
	// The rounding keeps an age such as 250m from becoming a little longer than its steps.
	seconds := int64(end.at.Sub(start.at).Round(time.Second) / time.Second)
	defaultStep := time.Duration(max(1, (seconds+defaultQueryPoints-1)/defaultQueryPoints)) * time.Second
	return url.Values{"start": {start.param}, "end": {end.param}, "step": {cmp.Or(step, model.Duration(defaultStep)).String()}}
}
