// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"fmt"
	"slices"

	"github.com/deucaliondb/deucalion/cluster/raftlog"
)

// LogStores compares the two Raft log stores under remote write. The clusters take turns, because
// the stores differ in their syncs, which would wait for each other on a shared disk.
func LogStores(ctx context.Context, o Options) error {
	b := &suite{Options: o, pairs: map[string][][2]float64{}}
	stores := []string{raftlog.BoltDB, raftlog.WAL}
	defer b.print(raftlog.BoltDB, raftlog.WAL)
	for round := range o.Rounds {
		slices.Reverse(stores) // No store always runs first.
		for _, x := range clusterLoads {
			runs := map[string]*run{}
			for _, store := range stores {
				o := b.Options
				o.Flags, o.Load.Protocol = append(slices.Clone(o.Flags), "--raft.log-store="+store), 1
				x.change(&o.Load)
				name := store + ", " + x.name
				r, err := runScenario(ctx, o, scenario{name, func(ctx context.Context, o Options, dir string) (*run, error) {
					return runCluster(ctx, o, dir, x.onLeader)
				}}, round+1)
				if err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
				runs[store] = r
			}
			b.addClusters(x.name, runs[raftlog.BoltDB], runs[raftlog.WAL])
		}
	}
	return nil
}
