// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/prometheus/common/model"
	"golang.org/x/sys/unix"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/bench/shapes"
	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/client"
)

// All durations of a day are simulated, unless their comment says otherwise.
const (
	fullDay = 24 * time.Hour
	// dayStep is the time between two readings, and between two visits of a dashboard.
	dayStep      = 10 * time.Minute
	stepsPerHour = int(time.Hour / dayStep)
	// dayWarmUp lets all targets be scraped, and all rules have results.
	dayWarmUp = 10 * time.Minute
	// maxDayRetention leaves the time to fill a block of six hours, and then to delete it.
	maxDayRetention = 12 * time.Hour
)

// DayOptions configures Day. It ignores the binaries in Options.
type DayOptions struct {
	Options
	Series    int
	Speed     int
	Duration  time.Duration
	Retention time.Duration
}

func (o DayOptions) check() error {
	switch {
	case o.Series < 1000 || o.Series%1000 != 0:
		return fmt.Errorf("%w: --series must be a positive multiple of 1000", bench.ErrOptions)
	case o.Speed < 1 || o.Speed > 200:
		return fmt.Errorf("%w: --speed must be from 1 to 200", bench.ErrOptions)
	case o.Duration <= 0 || o.Duration%time.Hour != 0:
		return fmt.Errorf("%w: --duration must be a positive number of whole hours", bench.ErrOptions)
	case o.Retention < 2*time.Hour || o.Retention > maxDayRetention:
		return fmt.Errorf("%w: --retention must be from 2h to 12h", bench.ErrOptions)
	}
	return nil
}

// dayRun is the run of Day.
type dayRun struct {
	DayOptions
	clock   framework.FastClock
	run     *shapeRun
	servers []*meteredServer // Prometheus, and then the nodes.
	record  dayRecord
}

// Day runs three nodes beside a stock Prometheus on a fast clock, so that their cost includes the
// flushes, compactions, consistency checks and retention of a day. It prints a line per hour and a
// table, even if the run fails. The logs of the servers stay in o.Dir.
func Day(ctx context.Context, o DayOptions) (err error) {
	if err := o.check(); err != nil {
		return err
	}
	if o.Dir, err = filepath.Abs(o.Dir); err != nil {
		return err
	}
	if o.Profiles != "" {
		if err := os.MkdirAll(o.Profiles, 0o750); err != nil {
			return fmt.Errorf("--profile-dir: %w", err)
		}
	}
	d := &dayRun{DayOptions: o, clock: framework.FastClock(o.Speed)}
	if err := d.prepare(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.close()) }()
	if err := d.run.start(ctx); err != nil {
		return err
	}
	d.servers = d.run.servers()
	fmt.Fprintf(o.Out, "%s for %s, which takes %s. Each figure is \"n1+n2+n3 to Prometheus\".\n",
		d.run.shape.Title, model.Duration(o.Duration), d.clock.Real(o.Duration+dayWarmUp).Round(time.Second))
	err = d.live(ctx)
	d.record.printTable(o.Out)
	if err = errors.Join(err, d.record.verdict()); err == nil {
		fmt.Fprintln(o.Out, "\nPASSED")
	}
	return err
}

// prepare builds the servers, and describes their run.
func (d *dayRun) prepare(ctx context.Context) (err error) {
	fmt.Fprintf(d.Out, "Building both servers with a clock that is %d times as fast.\n", d.Speed)
	if d.Bin, err = framework.Server.WithClock(d.clock).Build(ctx); err != nil {
		return err
	}
	if d.Stock, err = framework.Stock.WithClock(d.clock).Build(ctx); err != nil {
		return err
	}
	unix.Sync() // Otherwise the writeback of the binaries stalls the syncs of the nodes.
	d.run = &shapeRun{
		opts:  ShapeOptions{Options: d.Options},
		shape: shapes.Day(d.Series, d.Speed),
		dir:   filepath.Join(d.Dir, "day"),
		flags: []string{
			// Only a shortened retention has an undo window, so new nodes delete their blocks at once.
			"--storage.tsdb.retention.time=" + model.Duration(d.Retention).String(),
			// The clock also multiplies the jitter of timers, which would spoil the compression of
			// timestamps. The servers allow at most 1% of the interval.
			"--scrape.timestamp-tolerance=" + (shapes.DayInterval / 100).String(),
		},
	}
	d.record = dayRecord{targets: d.run.shape.Targets(), rules: len(d.run.shape.Recorded)}
	return nil
}

func (d *dayRun) close() (err error) {
	for _, s := range d.servers {
		err = errors.Join(err, os.Rename(s.Log, filepath.Join(d.Dir, filepath.Base(s.Log))))
	}
	return errors.Join(err, d.run.close())
}

// live fills d.record. It returns an error only if the run cannot continue.
func (d *dayRun) live(ctx context.Context) error {
	var profiling sync.WaitGroup
	defer profiling.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	d.record.began = d.clock.Now().Add(dayWarmUp)
	for step := 0; step <= int(d.Duration/dayStep); step++ {
		now := d.record.began.Add(time.Duration(step) * dayStep)
		if err := sleep(ctx, d.clock.Real(now.Sub(d.clock.Now()))); err != nil {
			return err
		}
		if step == 0 && d.Profiles != "" {
			profiling.Go(func() { d.profile(ctx, now.Add(d.Duration)) })
		}
		d.visitDashboard(ctx, 0, step, now)
		d.visitDashboard(ctx, 1+step%(len(d.servers)-1), step, now)
		if err := d.read(ctx); err != nil {
			return err
		}
		if step > 0 && step%stepsPerHour == 0 {
			if err := d.takeCensus(ctx); err != nil {
				return err
			}
			if err := d.countHour(ctx, step/stepsPerHour); err != nil {
				return err
			}
			d.record.printHour(d.Out)
		}
	}
	return nil
}

// visitDashboard opens dashboard n on a server, for the last hour and for the last six hours.
func (d *dayRun) visitDashboard(ctx context.Context, server, n int, now time.Time) {
	const points = 120
	c := d.servers[server].Client()
	defer c.Close()
	var failures []error
	get := func(path string, params url.Values) {
		d.record.queries++
		if _, err := c.Get(ctx, path, params); err != nil && ctx.Err() == nil {
			failures = append(failures, err)
		}
	}
	for _, span := range []time.Duration{time.Hour, 6 * time.Hour} {
		step := span / points
		last := now.Truncate(step) // Grafana aligns its ranges too.
		start, end := client.Seconds(last.Add(-span).UnixMilli()), client.Seconds(last.UnixMilli())
		get("/api/v1/label/pod/values", url.Values{"start": {start}, "end": {end}})
		for _, expr := range shapes.DayPanels(n) {
			get("/api/v1/query_range", url.Values{"query": {expr}, "start": {start}, "end": {end}, "step": {step.String()}})
		}
	}
	d.record.failedQueries += len(failures)
	if len(failures) > 0 {
		fmt.Fprintf(d.Out, "Failed queries of a dashboard on %s: %d. The first: %v\n", d.servers[server].Name, len(failures), failures[0])
	}
}

// profile saves CPU profiles of each server until shortly before the end. Each takes a real minute,
// which is within the timeout of the client. A failure does not end the run.
func (d *dayRun) profile(ctx context.Context, end time.Time) {
	var all sync.WaitGroup
	for _, s := range d.servers {
		all.Go(func() {
			for n := 1; ctx.Err() == nil; n++ {
				length := min(time.Duration(d.Speed)*time.Minute, end.Sub(d.clock.Now())-time.Minute)
				if length < time.Minute {
					return
				}
				err := profile(ctx, d.Profiles, length, fmt.Sprintf("%s-%03d", s.Name, n), s.Server)
				if err != nil && ctx.Err() == nil {
					fmt.Fprintf(d.Out, "A profile of %s failed: %v\n", s.Name, err)
					_ = sleep(ctx, d.clock.Real(length)) // The loop checks ctx.
				}
			}
		})
	}
	all.Wait()
}
