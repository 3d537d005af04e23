// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"
	"io"
	"os"

	"github.com/alecthomas/kingpin/v2"
	"github.com/alecthomas/units"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/bench/compare"
)

// serverFlags holds the flags of the commands that start their own servers.
type serverFlags struct {
	bin, dir string
	flags    []string
}

func addServerFlags(cmd *kingpin.CmdClause) *serverFlags {
	w := addNodeFlags(cmd)
	cmd.Flag("bin", "Path of the deucalion binary.").Default("bin/deucalion").ExistingFileVar(&w.bin)
	return w
}

// addNodeFlags is addServerFlags for a command that builds its own binary.
func addNodeFlags(cmd *kingpin.CmdClause) *serverFlags {
	w := &serverFlags{}
	cmd.Flag("work-dir", "Parent directory for data directories. Defaults to a temporary directory that is removed on exit.").StringVar(&w.dir)
	cmd.Flag("node-flag", "Extra flag to pass to each node. Can be repeated.").StringsVar(&w.flags)
	return w
}

// prepare creates the work directory and returns a function that removes it if it is temporary.
func (w *serverFlags) prepare() (func(), error) {
	if w.dir != "" {
		return func() {}, os.MkdirAll(w.dir, 0o755)
	}
	dir, err := os.MkdirTemp("", "deucalion-bench-")
	if err != nil {
		return nil, err
	}
	w.dir = dir
	return func() { os.RemoveAll(dir) }, nil
}

// run completes o with the flags, and calls f while the work directory exists.
func (w *serverFlags) run(o *compare.Options, out io.Writer, f func() error) error {
	remove, err := w.prepare()
	if err != nil {
		return err
	}
	defer remove()
	o.Bin, o.Dir, o.Flags, o.Out = w.bin, w.dir, w.flags, out
	return f()
}

// compareCommand registers the "compare" command, which compares three nodes with a stock
// Prometheus.
func compareCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	return comparison(app, "compare", "Run the same load alternately on three nodes and on a stock Prometheus, and compare resource usage.", compare.Run)
}

// besideCommand registers the "beside" command, which runs the full benchmark suite.
func besideCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	var baseline string
	var writesOnly bool
	cmd, run := comparison(app, "beside", "Compare writes, concurrent dashboards, memory, disk space and restart time with a stock Prometheus, and print one table.",
		func(ctx context.Context, o compare.Options) error {
			o.Baseline, o.WritesOnly = baseline, writesOnly
			return compare.RunSuite(ctx, o)
		})
	cmd.Flag("baseline", "Path of another deucalion binary to compare with, in place of Prometheus and VictoriaMetrics.").ExistingFileVar(&baseline)
	cmd.Flag("writes-only", "Measure only remote write.").BoolVar(&writesOnly)
	return cmd, run
}

func comparison(app *kingpin.Application, name, help string, run func(context.Context, compare.Options) error) (*kingpin.CmdClause, Command) {
	cmd := app.Command(name, help)
	o := bench.Defaults()
	loadFlags(cmd, &o)
	w := addServerFlags(cmd)
	stock := cmd.Flag("stock", "Path of the stock prometheus binary.").Default("prometheus").String()
	victoria := cmd.Flag("victoria", "Path of a victoria-metrics binary to include in the comparison. It supports only remote write 1.0.").String()
	profiles := cmd.Flag("profile-dir", "Directory for CPU profiles of all processes.").String()
	times := cmd.Flag("repeat", "Number of times to run each scenario.").Default("3").Int()
	return cmd, func(ctx context.Context, out io.Writer) error {
		remove, err := w.prepare()
		if err != nil {
			return err
		}
		defer remove()
		return run(ctx, compare.Options{
			Bin: w.bin, Stock: *stock, Victoria: *victoria, Dir: w.dir, Rounds: *times, Flags: w.flags, Load: o, Profiles: *profiles, Out: out,
		})
	}
}

// logStoresCommand registers the "logstores" command, which compares the values of --raft.log-store.
func logStoresCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("logstores", "Compare remote write on three nodes with raft-wal and with raft-boltdb as the log store.")
	o := compare.Options{Load: bench.Defaults()}
	loadFlags(cmd, &o.Load)
	cmd.Flag("repeat", "Number of times to run each scenario.").Default("3").IntVar(&o.Rounds)
	w := addServerFlags(cmd)
	return cmd, func(ctx context.Context, out io.Writer) error {
		return w.run(&o, out, func() error { return compare.LogStores(ctx, o) })
	}
}

// failoverCommand registers the "failover" command, which measures the loss of the leader.
func failoverCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("failover", "Kill and pause the leader of three nodes, and report the time to the next write, lost scrapes and failed reads.")
	var o compare.Options
	cmd.Flag("repeat", "Number of failovers of each kind. Each takes about half a minute.").Default("5").IntVar(&o.Rounds)
	w := addServerFlags(cmd)
	return cmd, func(ctx context.Context, out io.Writer) error {
		return w.run(&o, out, func() error { return compare.Failover(ctx, o) })
	}
}

// dashboardsCommand registers the "dashboards" command, which measures typical range queries.
func dashboardsCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("dashboards", "Compare the latency and CPU time of dashboard queries on one node, a stock Prometheus and VictoriaMetrics.")
	var o compare.DashboardOptions
	cmd.Flag("instances", "Number of instances, each with 100 series.").Default("100").IntVar(&o.Instances)
	cmd.Flag("range", "Time range of the data, and of the longer queries. At least 2h.").Default("12h").DurationVar(&o.Range)
	cmd.Flag("repeat", "Number of times to send each query.").Default("7").IntVar(&o.Rounds)
	cmd.Flag("stock", "Path of the stock prometheus binary.").Default("prometheus").StringVar(&o.Stock)
	cmd.Flag("victoria", "Path of a victoria-metrics binary to include in the comparison.").StringVar(&o.Victoria)
	w := addServerFlags(cmd)
	return cmd, func(ctx context.Context, out io.Writer) error {
		return w.run(&o.Options, out, func() error { return compare.Dashboards(ctx, o) })
	}
}

// shardsCommand registers the "shards" command, which compares one cluster with two and four.
func shardsCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("shards", "Write the same load to one, two and four clusters, and compare the cost per node and of queries through Thanos Query.")
	var o compare.ShardOptions
	cmd.Flag("series", "Total number of series, a multiple of 20000.").Default("200000").IntVar(&o.Series)
	cmd.Flag("thanos", "Path of the thanos binary.").Default("bin/thanos").ExistingFileVar(&o.Thanos)
	w := addServerFlags(cmd)
	return cmd, func(ctx context.Context, out io.Writer) error {
		return w.run(&o.Options, out, func() error { return compare.Shards(ctx, o) })
	}
}

// catchUpCommand registers the "catchup" command, which measures snapshot catch-up.
func catchUpCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("catchup", "Measure snapshot catch-up of a node that missed an hour of data, and of a node that lost its disk.")
	o := compare.CatchUpOptions{Load: bench.Defaults()}
	o.Load.Batch, o.Load.Random = 5000, true
	cmd.Flag("size", "Initial size of each node's blocks.").Default("2GiB").BytesVar((*units.Base2Bytes)(&o.Size))
	cmd.Flag("protocol", "Remote write protocol version: 1 or 2.").Default(fmt.Sprint(o.Load.Protocol)).IntVar(&o.Load.Protocol)
	cmd.Flag("batch", "Number of samples per request.").Default(fmt.Sprint(o.Load.Batch)).IntVar(&o.Load.Batch)
	cmd.Flag("senders", "Number of concurrent requests.").Default(fmt.Sprint(o.Load.Senders)).IntVar(&o.Load.Senders)
	w := addServerFlags(cmd)
	return cmd, func(ctx context.Context, out io.Writer) error {
		remove, err := w.prepare()
		if err != nil {
			return err
		}
		defer remove()
		o.Bin, o.Dir, o.Flags, o.Out = w.bin, w.dir, w.flags, out
		return compare.CatchUp(ctx, o)
	}
}

// operationsCommand registers the "operations" command, which measures work that grows with the blocks.
func operationsCommand(app *kingpin.Application) (*kingpin.CmdClause, Command) {
	cmd := app.Command("operations", "Measure a start, a node's replacement, backups, a restore and a cleanup on three nodes, with interruptions.")
	size := cmd.Flag("size", "Size of each node's blocks. The run needs four times as much disk space.").Default("5GiB").Bytes()
	w := addServerFlags(cmd)
	return cmd, func(ctx context.Context, out io.Writer) error {
		var o compare.Options
		return w.run(&o, out, func() error { return compare.Operations(ctx, o, int64(*size)) })
	}
}
