// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package compare runs the load of package bench against Deucalion and a stock Prometheus, and
// compares their resource usage. The servers run alternately on the same machine, with fresh data
// directories each time. Because machines are noisy, ratios are computed within each round, and
// their median is the figure to rely on.
package compare

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/deucaliondb/deucalion/test/bench"
)

// readyTimeout limits the wait for servers to become ready.
const readyTimeout = 2 * time.Minute

// Options configures Run and RunSuite.
type Options struct {
	Bin      string        // Path of the deucalion binary.
	Stock    string        // Path of the prometheus binary.
	Victoria string        // Path of the victoria-metrics binary. If empty, it is not measured.
	Baseline string        // Path of another deucalion binary. If set, RunSuite uses it in place of Stock.
	Dir      string        // Parent of the data directories, which are removed after each run.
	Rounds   int           // Number of times to run each scenario.
	Flags    []string      // Extra flags for each node.
	Load     bench.Options // The load to send. Its URLs are set for each run.

	WritesOnly bool // Makes RunSuite stop after the remote write loads.

	// Profiles is the directory for the CPU profiles of all processes in the last round. If empty,
	// profiling and its overhead are disabled.
	Profiles string

	Out io.Writer // Receives progress messages and the result table.

	beforeLoad func() // If set, it is called once the servers are ready.
}

// Process roles, as shown in the result table.
const (
	leaderReceives   = "leader, receiving"
	followerReceives = "follower, receiving"
	leaderOnly       = "leader, not receiving"
	followerOnly     = "follower, not receiving"
	stockReceives    = "stock"
	victoriaReceives = "VictoriaMetrics"
)

// row is the resource usage of one process in one run.
type row struct {
	round    int
	scenario string
	role     string
	bench.Cost
}

// run is the result of one scenario in one round.
type run struct {
	round    int
	scenario string
	report   *bench.Report
	rows     []row
	log      []float64 // Raft log bytes per sample, for each node.
	// Upper bound in seconds on how long a snapshot blocked the apply goroutine. 0 if there was no
	// snapshot.
	stall float64
	note  string
}

// scenario runs the load once against one server setup in an empty directory.
type scenario struct {
	name string
	do   func(ctx context.Context, o Options, dir string) (*run, error)
}

// Run runs every scenario in each round and prints the result table.
func Run(ctx context.Context, o Options) error {
	scenarios := []scenario{
		{"load on the leader", func(ctx context.Context, o Options, dir string) (*run, error) {
			return runCluster(ctx, o, dir, true)
		}},
		{"stock", runStock},
		{"load on a follower", func(ctx context.Context, o Options, dir string) (*run, error) {
			return runCluster(ctx, o, dir, false)
		}},
	}
	if o.Victoria != "" && o.Load.Protocol == 1 {
		scenarios = append(scenarios, scenario{"VictoriaMetrics", runVictoria})
	}
	var runs []*run
	for round := range o.Rounds {
		for i := range scenarios {
			// Rotate the order, so that no scenario always runs first.
			s := scenarios[(i+round)%len(scenarios)]
			r, err := runScenario(ctx, o, s, round+1)
			if err != nil {
				return fmt.Errorf("%s, round %d: %w", s.name, round+1, err)
			}
			runs = append(runs, r)
			fmt.Fprintf(o.Out, "round %d, %s %s\n%s", r.round, r.scenario, r.note, r.report)
			costs := make([]bench.Cost, len(r.rows))
			for i, row := range r.rows {
				costs[i] = row.Cost
				costs[i].Name = row.role
			}
			fmt.Fprintln(o.Out, bench.FormatCosts(costs))
		}
	}
	printTable(o.Out, runs)
	return nil
}

func runScenario(ctx context.Context, o Options, s scenario, round int) (*run, error) {
	dir := filepath.Join(o.Dir, fmt.Sprintf("round-%d", round))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	r, err := s.do(ctx, o, dir)
	if err != nil {
		return nil, err
	}
	r.round, r.scenario = round, s.name
	for i := range r.rows {
		r.rows[i].round = round
	}
	return r, nil
}
