// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// afterFlush compares an instant query over all series on two single nodes with the same samples.
// The first node has all samples in memory. The second has only the newest sample of each series in
// memory, and the earlier ones in a block.
func (b *suite) afterFlush(ctx context.Context) error {
	dir := filepath.Join(b.Dir, "flush")
	defer os.RemoveAll(dir)
	var p pair
	for i, name := range []string{"memory", "flushed"} {
		c, err := local.NewCluster(local.ClusterOptions{Bin: b.Bin, Dir: filepath.Join(dir, name), Nodes: 1, Flags: b.Flags})
		if err != nil {
			return err
		}
		defer c.Close()
		p[i] = c.Nodes[0]
		if _, err := startAndWait(ctx, p[i]); err != nil {
			return err
		}
	}
	write := func(rounds int) error {
		load := b.load(300_000, rounds, 15*time.Second)
		load.Start = time.Now().Add(-time.Duration(rounds-1) * load.Interval)
		for _, s := range p {
			load.URLs = []string{"http://" + s.Addr + "/api/v1/write"}
			if _, err := bench.Run(ctx, load); err != nil {
				return err
			}
		}
		return nil
	}
	if err := write(20); err != nil {
		return err
	}
	c := p[1].Client()
	defer c.Close()
	if _, err := c.Snapshot(ctx); err != nil { // A TSDB snapshot flushes the memtables.
		return err
	}
	if err := write(1); err != nil {
		return err
	}
	err := p.waitIdle(ctx)
	// Repeat more often, because the difference is small compared to GC noise.
	for i := 0; err == nil && i < 2*b.Rounds; i++ {
		err = b.compareLatency(ctx, p, "count of 300,000 series, flushed vs. unflushed node", "query", url.Values{"query": {"count(" + allSeries + ")"}})
	}
	return err
}
