// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/bench/shapes"
)

// ShapeOptions configures Shapes.
type ShapeOptions struct {
	Options
	Shapes   []shapes.Shape
	Parallel int // The number of shapes that may run at once.
	WarmUp   time.Duration
	Duration time.Duration
	// SecondBin is the path of another deucalion binary. If set, its cluster runs at the same time.
	SecondBin string

	volumes bool // Whether each server gets a bench.Volume.
}

// Shapes runs each shape on three nodes and, at the same time, on a stock Prometheus or on three
// nodes of the baseline. VictoriaMetrics and a second cluster join them if they are configured. It
// prints each run, and then tables of medians. A failed run is omitted from the tables and returned
// as an error, but does not stop the other runs.
func Shapes(ctx context.Context, o ShapeOptions) (err error) {
	switch {
	case len(o.Shapes) == 0:
		return fmt.Errorf("%w: --skip leaves no shape to run", bench.ErrOptions)
	case o.Rounds < 1:
		return fmt.Errorf("%w: --repeat must be positive", bench.ErrOptions)
	case o.Parallel < 1:
		return fmt.Errorf("%w: --parallel must be positive", bench.ErrOptions)
	case o.WarmUp < 0:
		return fmt.Errorf("%w: --warm-up must not be negative", bench.ErrOptions)
	}
	// Other durations would give the two sides different numbers of scrapes.
	if o.Duration < 2*shapes.Interval || o.Duration%shapes.Interval != 0 {
		return fmt.Errorf("%w: the duration must be a multiple of %s, and at least twice that", bench.ErrOptions, shapes.Interval)
	}
	if o.Dir, err = filepath.Abs(o.Dir); err != nil {
		return err
	}
	err = probeVolumes(filepath.Join(o.Dir, "probe"))
	o.volumes = err == nil
	if err != nil {
		fmt.Fprintln(o.Out, "Disk writes and flushes are not measured, because that needs root, loop devices and mkfs.ext4:", err)
	}
	var results []shapeResult
	defer func() { printShapeTables(o, results) }() // Also after an interrupt.
	var failures []error
	for round := 1; round <= o.Rounds; round++ {
		for _, batch := range shapeBatches(o.Shapes, o.Parallel) {
			passed, err := runShapeBatch(ctx, o, batch, round)
			results, failures = append(results, passed...), append(failures, err)
			if ctx.Err() != nil {
				return errors.Join(failures...)
			}
		}
	}
	return errors.Join(failures...)
}

func probeVolumes(dir string) error {
	defer os.Remove(dir)
	v, err := bench.MountVolume(dir)
	if err != nil {
		return err
	}
	_, _, err = v.Writes()
	return errors.Join(err, v.Close())
}

// shapeBatches divides the shapes into batches of similar weight, with at most size shapes each.
func shapeBatches(all []shapes.Shape, size int) [][]shapes.Shape {
	var sharing []shapes.Shape
	var alone [][]shapes.Shape
	for _, s := range all {
		if s.Saturates {
			alone = append(alone, []shapes.Shape{s})
		} else {
			sharing = append(sharing, s)
		}
	}
	slices.SortStableFunc(sharing, func(a, b shapes.Shape) int { return cmp.Compare(b.Weight, a.Weight) })
	batches := make([][]shapes.Shape, (len(sharing)+size-1)/size)
	for i, s := range sharing {
		k := i % len(batches)
		if i/len(batches)%2 == 1 { // Deal back and forth.
			k = len(batches) - 1 - k
		}
		batches[k] = append(batches[k], s)
	}
	return append(batches, alone...)
}

// runShapeBatch runs shapes in lockstep, so that no start or check disturbs a measurement.
func runShapeBatch(ctx context.Context, o ShapeOptions, batch []shapes.Shape, round int) (passed []shapeResult, _ error) {
	// The runs end in this order, so the longest list of targets is timed on a quiet machine.
	slices.SortStableFunc(batch, func(a, b shapes.Shape) int { return cmp.Compare(a.Targets(), b.Targets()) })
	runs, errs := make([]*shapeRun, len(batch)), make([]error, len(batch))
	for i, s := range batch {
		runs[i] = &shapeRun{opts: o, shape: s, dir: filepath.Join(o.Dir, fmt.Sprintf("%s-%d-%d", s.Name, round, i))}
	}
	for _, step := range []func(*shapeRun, context.Context) error{(*shapeRun).start, (*shapeRun).measure} {
		var wg sync.WaitGroup
		for i, r := range runs {
			if errs[i] == nil {
				wg.Go(func() { errs[i] = step(r, ctx) })
			}
		}
		wg.Wait()
	}
	for i, r := range runs {
		fmt.Fprintf(o.Out, "\n%s, run %d of %d: %s\n", r.shape.Name, round, o.Rounds, r.shape.Title)
		err := errs[i]
		if err == nil {
			err = r.inspect(ctx)
			r.result().print(o)
		}
		if err = errors.Join(err, r.close()); err != nil {
			fmt.Fprintln(o.Out, "FAILED:", err)
			errs[i] = fmt.Errorf("%s, run %d: %w", r.shape.Name, round, err)
			continue
		}
		passed = append(passed, r.result())
	}
	return passed, errors.Join(errs...)
}
