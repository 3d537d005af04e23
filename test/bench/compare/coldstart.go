// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"time"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/bench/shapes"
)

// ColdStartOptions configures ColdStart.
type ColdStartOptions struct {
	Options
	Series    int
	Cores     float64       // The CPU quota of each server. 0 means none.
	Patience  time.Duration // How long each start may take.
	StartOnly bool          // Ends a run once all targets are up.
}

// startFigure is something that ColdStart measures.
type startFigure int

const (
	allUpSeconds startFigure = iota
	writeWaitSeconds
	steadyCPUPercent
	steadyResidentMiB
	readyAfterKillSeconds
	stopSeconds
	readyAfterStopSeconds
	startFigures
)

var startFigureNames = [startFigures]string{
	"Seconds until all targets are up", "Longest wait for a write meanwhile, seconds",
	"Steady CPU time of all servers, % of a core", "Resident memory of all servers, MiB",
	"Seconds until ready after a kill", "Seconds for a graceful stop", "Seconds until ready after that stop",
}

// startResult holds NaN for the figures that a failed run has not reached.
type startResult [startFigures]float64

// ColdStart starts a large installation with empty disks, and later restarts its leader. It does so
// with three nodes and with a stock Prometheus, or three nodes of the baseline. Each side has the
// machine to itself. It prints each figure as it is measured, and then a table of medians.
func ColdStart(ctx context.Context, o ColdStartOptions) (err error) {
	switch {
	case o.Series < 1 || o.Rounds < 1 || o.Patience <= 0:
		return fmt.Errorf("%w: --series, --repeat and --patience must be positive", bench.ErrOptions)
	case o.Cores != 0 && !(o.Cores >= 0.01 && o.Cores <= 1000):
		return fmt.Errorf("%w: --cores must be 0, or between 0.01 and 1000", bench.ErrOptions)
	}
	if o.Dir, err = filepath.Abs(o.Dir); err != nil {
		return err
	}
	var rounds [][2]startResult
	defer func() { printStartTable(o, rounds) }() // Also after an interrupt.
	var failures []error
	for round := 1; round <= o.Rounds && ctx.Err() == nil; round++ {
		var results [2]startResult
		for i, bin := range []string{o.Baseline, o.Bin} {
			name := o.sideNames()[i]
			fmt.Fprintf(o.Out, "\n%s, run %d of %d\n", name, round, o.Rounds)
			r := newStartRun(o, filepath.Join(o.Dir, fmt.Sprintf("start-%d-%d", round, i)))
			if err := errors.Join(r.run(ctx, bin, o.StartOnly), r.close()); err != nil {
				fmt.Fprintln(o.Out, "FAILED:", err)
				failures = append(failures, fmt.Errorf("%s, run %d: %w", name, round, err))
			}
			results[i] = r.figures
		}
		rounds = append(rounds, results)
	}
	return errors.Join(append(failures, ctx.Err())...)
}

func (o Options) sideNames() [2]string {
	return [2]string{ShapeOptions{Options: o}.referenceName(), "Three nodes"}
}

// printStartTable prints the medians over the rounds as Markdown. It omits a figure that any of
// the runs lacks, because the median of the others would flatter a server that has collapsed.
func printStartTable(o ColdStartOptions, rounds [][2]startResult) {
	if len(rounds) == 0 {
		return
	}
	quota := "without a CPU quota"
	if o.Cores > 0 {
		quota = fmt.Sprintf("with %g cores per server", o.Cores)
	}
	names := o.sideNames()
	fmt.Fprintf(o.Out, "\n%s, %s. Medians of %d runs.\n\n", shapes.Large(o.Series).Title, quota, len(rounds))
	fmt.Fprintf(o.Out, "| Measurement | %s | %s | Ratio |\n|---|--:|--:|--:|\n", names[0], names[1])
	cell := func(value func([2]startResult) float64) string {
		xs := values(rounds, value)
		for _, x := range xs {
			if math.IsNaN(x) {
				return figure(x)
			}
		}
		return figure(median(xs))
	}
	for f := range startFigures {
		other := cell(func(r [2]startResult) float64 { return r[0][f] })
		ours := cell(func(r [2]startResult) float64 { return r[1][f] })
		ratio := cell(func(r [2]startResult) float64 { return r[1][f] / r[0][f] })
		fmt.Fprintf(o.Out, "| %s | %s | %s | %s |\n", startFigureNames[f], other, ours, ratio)
	}
}
