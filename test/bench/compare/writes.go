// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/test/bench"
)

// paced limits a load to a steady rate. Requests then rarely overlap, so they cannot share a disk
// sync as they do at saturation.
func paced(l *bench.Options) { l.Rate = 20_000 }

func pacedSmall(l *bench.Options) { l.Rate, l.Batch = 5000, 100 }

const (
	pacedName      = "20,000 samples/s"
	pacedSmallName = "5,000 samples/s in batches of 100"
)

// writes compares the CPU cost per sample under several loads, each on fresh servers.
func (b *suite) writes(ctx context.Context, round int) error {
	onLeader := func(ctx context.Context, o Options, dir string) (*run, error) { return runCluster(ctx, o, dir, true) }
	onFollower := func(ctx context.Context, o Options, dir string) (*run, error) { return runCluster(ctx, o, dir, false) }
	small := func(l *bench.Options) { l.Batch = 100 }
	many := func(l *bench.Options) { l.Series = 200_000 }
	v2 := func(l *bench.Options) { l.Protocol = 2 }
	type load struct {
		scenario
		change func(*bench.Options)
	}
	all := []load{
		{scenario{"stock", runStock}, nil},
		{scenario{"ours", onLeader}, nil},
		{scenario{"stock 2.0", runStock}, v2},
		{scenario{"ours 2.0", onLeader}, v2},
		{scenario{"ours, follower", onFollower}, nil},
		{scenario{"stock, small", runStock}, small},
		{scenario{"ours, small", onLeader}, small},
		{scenario{"stock, many", runStock}, many},
		{scenario{"ours, many", onLeader}, many},
		{scenario{"stock, paced", runStock}, paced},
		{scenario{"ours, paced", onLeader}, paced},
		{scenario{"stock, paced small", runStock}, pacedSmall},
		{scenario{"ours, paced small", onLeader}, pacedSmall},
	}
	if b.Victoria != "" {
		all = slices.Insert(all, 2, load{scenario{"victoria", runVictoria}, nil})
	}
	if round%2 == 1 { // Alternate the order, so that no scenario always runs first.
		slices.Reverse(all)
	}
	runs := map[string]*run{}
	for _, x := range all {
		o := b.Options
		o.Load.Protocol = 1
		if x.change != nil {
			x.change(&o.Load)
		}
		r, err := runScenario(ctx, o, x.scenario, round+1)
		if err != nil {
			return fmt.Errorf("%s: %w", x.name, err)
		}
		runs[x.name] = r
	}
	b.addProtocol("1.0", runs["stock"], runs["ours"], runs["victoria"])
	b.addProtocol("2.0", runs["stock 2.0"], runs["ours 2.0"], runs["victoria"])
	const cost = "3 nodes: CPU-s per million samples, "
	b.add(cost+"through a follower", runs["stock"].cpu(), runs["ours, follower"].cpu())
	b.add(cost+"batches of 100 samples", runs["stock, small"].cpu(), runs["ours, small"].cpu())
	b.add(cost+"200,000 series", runs["stock, many"].cpu(), runs["ours, many"].cpu())
	b.add(cost+pacedName, runs["stock, paced"].cpu(), runs["ours, paced"].cpu())
	b.add(cost+pacedSmallName, runs["stock, paced small"].cpu(), runs["ours, paced small"].cpu())
	return nil
}

// addProtocol records the results of the default load for one remote write version. victoria may be
// nil, and is always a run with version 1.0, the only one that VictoriaMetrics supports.
func (b *suite) addProtocol(name string, stock, ours, victoria *run) {
	name = ", remote write " + name
	b.add("3 nodes: CPU-s per million samples"+name, stock.cpu(), ours.cpu())
	if victoria != nil {
		b.add("3 nodes vs. 1 VictoriaMetrics (1.0): CPU-s per M samples"+name, victoria.cpu(), ours.cpu())
	}
	follower := 0.0
	for _, x := range ours.rows {
		if strings.HasPrefix(x.role, followerOnly) {
			follower += x.CPUPerMillion / 2
		}
	}
	b.add("1 follower of 3 nodes: CPU-s per million samples"+name, stock.cpu(), follower)
	b.add("3 nodes: acknowledged samples/s"+name, stock.report.PerSecond(), ours.report.PerSecond())
	b.add("each of 3 nodes: Raft log bytes per sample", 0, median(ours.log))
	if ours.stall > 0 {
		b.add("3 nodes: longest write stall during a snapshot (ms), upper bound", 0, ours.stall*1000)
	}
}

// cpu returns the CPU seconds per million samples, summed over all processes of the run.
func (r *run) cpu() (sum float64) {
	for _, x := range r.rows {
		sum += x.CPUPerMillion
	}
	return sum
}

// blocks compares the disk usage per sample.
func (b *suite) blocks(p pair) error {
	var bytes [2]float64
	for i, s := range p {
		dir := s.Dir
		if i == 1 || b.Baseline != "" {
			dir = filepath.Join(dir, "live")
		}
		var err error
		if bytes[i], err = bench.BlockBytes(dir); err != nil {
			return err
		}
	}
	b.add("1 node: block bytes per sample, a week at 4-minute intervals", bytes[0], bytes[1])
	return nil
}
