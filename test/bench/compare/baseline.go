// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"fmt"
	"path/filepath"

	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/test/bench"
)

// clusterLoads are the loads under which two clusters are compared.
var clusterLoads = []struct {
	name     string
	onLeader bool
	change   func(*bench.Options)
}{
	{"remote write 1.0", true, func(*bench.Options) {}},
	{"remote write 2.0", true, func(l *bench.Options) { l.Protocol = 2 }},
	{"through a follower", false, func(*bench.Options) {}},
	{"batches of 100 samples", true, func(l *bench.Options) { l.Batch = 100 }},
	{"200,000 series", true, func(l *bench.Options) { l.Series = 200_000 }},
	{pacedName, true, paced},
	{pacedSmallName, true, pacedSmall},
}

// writesAgainstBaseline is like writes, but compares two builds of Deucalion. Their clusters run at
// the same time, because the speed of a machine varies more between two runs than the builds
// differ.
func (b *suite) writesAgainstBaseline(ctx context.Context, round int) error {
	for _, x := range clusterLoads {
		var runs [2]*run
		both, ctx := errgroup.WithContext(ctx)
		ready := make(chan struct{})
		for i, bin := range []string{b.Baseline, b.Bin} {
			o := b.Options
			o.Bin, o.Dir, o.Profiles, o.Load.Protocol = bin, filepath.Join(b.Dir, fmt.Sprint("build-", i)), "", 1
			x.change(&o.Load)
			o.beforeLoad = func() { // Elections take different times.
				select {
				case ready <- struct{}{}:
				case <-ready:
				case <-ctx.Done():
				}
			}
			both.Go(func() (err error) {
				runs[i], err = runScenario(ctx, o, scenario{x.name, func(ctx context.Context, o Options, dir string) (*run, error) {
					return runCluster(ctx, o, dir, x.onLeader)
				}}, round+1)
				return err
			})
		}
		if err := both.Wait(); err != nil {
			return fmt.Errorf("%s: %w", x.name, err)
		}
		b.addClusters(x.name, runs[0], runs[1])
	}
	return nil
}

// addClusters records the results of two clusters under the same load.
func (b *suite) addClusters(load string, other, ours *run) {
	b.add("3 nodes: CPU-s per million samples, "+load, other.cpu(), ours.cpu())
	b.add("3 nodes: acknowledged samples/s, "+load, other.report.PerSecond(), ours.report.PerSecond())
}
