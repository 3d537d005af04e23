// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/bench/shapes"
)

// capacityInterval is the default scrape interval of Prometheus.
const capacityInterval = time.Minute

// CapacityOptions configures Capacity.
type CapacityOptions struct {
	Options
	Series    []int
	Nodes     int
	MemoryMiB int           // The memory limit of each node. 0 means none.
	Patience  time.Duration // How long each start may take.
	// Churn is the share of the targets that is replaced per hour. If it is not 0, the samples are
	// pushed, and the run measures flushes and a compaction instead of scrapes and restarts.
	Churn float64
}

// Capacity measures what a node needs for each number of series, from its first start through a
// query, a snapshot and two restarts. It prints each figure as it is measured, and then a table.
func Capacity(ctx context.Context, o CapacityOptions) (err error) {
	if len(o.Series) == 0 || slices.Min(o.Series) < 1 || o.Nodes < 1 || o.Patience <= 0 || o.MemoryMiB < 0 {
		return fmt.Errorf("%w: --series, --nodes and --patience must be positive, and --memory must not be negative", bench.ErrOptions)
	}
	if !(o.Churn >= 0 && o.Churn <= 6) || o.Churn > 0 && o.Nodes > 1 {
		return fmt.Errorf("%w: --churn must be between 0 and 6, and needs --nodes=1", bench.ErrOptions)
	}
	if o.Dir, err = filepath.Abs(o.Dir); err != nil {
		return err
	}
	var columns []namedFigures
	defer func() { printCapacityTable(o, columns) }() // Also after an interrupt.
	for i, series := range o.Series {
		fmt.Fprintf(o.Out, "\n%s\n", shapes.Large(series).Title)
		r := newCapacityRun(o, series, filepath.Join(o.Dir, fmt.Sprint("capacity-", i)))
		err := errors.Join(r.run(ctx, o.Churn), r.close())
		columns = append(columns, r.result)
		if err != nil {
			return err
		}
	}
	return nil
}

// namedFigures holds the figures of one run, in the order in which they were measured.
type namedFigures struct {
	names  []string
	values []float64
}

func (f *namedFigures) add(name string, value float64) {
	f.names, f.values = append(f.names, name), append(f.values, value)
}

func printCapacityTable(o CapacityOptions, columns []namedFigures) {
	if len(columns) == 0 {
		return
	}
	header, rule := fmt.Sprintf("| The busiest of %d nodes |", o.Nodes), "|---|"
	for _, series := range o.Series[:len(columns)] {
		header, rule = header+fmt.Sprintf(" %d series |", series), rule+"--:|"
	}
	fmt.Fprintf(o.Out, "\n%s\n%s\n", header, rule)
	for row, name := range columns[0].names {
		line := "| " + name + " |"
		for _, c := range columns {
			value := math.NaN()
			if row < len(c.values) {
				value = c.values[row]
			}
			line += " " + figure(value) + " |"
		}
		fmt.Fprintln(o.Out, line)
	}
}

// capacityRun measures one size.
type capacityRun struct {
	*startRun
	result namedFigures
}

func newCapacityRun(o CapacityOptions, series int, dir string) *capacityRun {
	r := &capacityRun{startRun: newStartRun(ColdStartOptions{Options: o.Options, Series: series, Patience: o.Patience}, dir)}
	r.shape = r.shape.WithInterval(capacityInterval)
	r.nodes, r.memoryMiB, r.onFigure = o.Nodes, o.MemoryMiB, r.result.add
	return r
}

func (r *capacityRun) run(ctx context.Context, churn float64) error {
	if churn > 0 {
		return r.runWithChurn(ctx, churn)
	}
	return r.runSteps(ctx, r.opts.Bin, r.startAll, r.firstScrapes, r.steadyCosts, r.query, r.kill, r.awaitScrapes, r.restartGracefully, r.diskUsage)
}

// steadyCosts lets the nodes finish the work of their start, and measures them for two intervals.
func (r *capacityRun) steadyCosts(ctx context.Context) error {
	steady, err := r.measureSteady(ctx, 2*capacityInterval, 2*capacityInterval)
	if err != nil {
		return err
	}
	highest := func(f quantity) float64 {
		return slices.Max(values(steady.costs, func(c serverCost) float64 { return c[f] }))
	}
	r.report("Steady CPU time, % of a core", highest(cpuPercent))
	r.report("Steady resident memory, MiB", highest(residentMiB))
	r.report("Peak memory until then, MiB", highest(peakMiB))
	return nil
}

// query times a query over a hundredth of the series, and checks that it has found all of them.
func (r *capacityRun) query(ctx context.Context) error {
	c := r.side.servers[0].Client()
	defer c.Close()
	const seriesPerTarget = 20
	began := time.Now()
	if err := c.Expect(ctx, "count(rate(app_m3_total[5m]))", float64(seriesPerTarget*r.shape.Targets())); err != nil {
		return err
	}
	r.report("Seconds for the rates of 1% of the series", time.Since(began).Seconds())
	return nil
}

// awaitScrapes waits until every target has been scraped since the restart.
func (r *capacityRun) awaitScrapes(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, r.patience)
	defer cancel()
	return r.awaitTargets(ctx, fmt.Sprintf("count(timestamp(up) > %d)", r.restarted.Unix()))
}

// diskUsage measures the snapshots and the log, because the run is too short for a block.
func (r *capacityRun) diskUsage(context.Context) error {
	var most int64
	for _, s := range r.side.servers {
		disk, err := bench.ReadDisk(s.Dir)
		if err != nil {
			return err
		}
		most = max(most, disk.Allocated)
	}
	r.report("Disk space for snapshots and the log, MiB", bench.MiB(most))
	return nil
}
