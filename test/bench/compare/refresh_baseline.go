// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/deucaliondb/deucalion/test/bench"
)

// RefreshAgainstBaseline is like Refresh, but compares two builds of Deucalion on the dashboards.
func RefreshAgainstBaseline(ctx context.Context, o RefreshOptions) error {
	if o.Rounds < 1 {
		return fmt.Errorf("%w: repeat must be positive", bench.ErrOptions)
	}
	dir := filepath.Join(o.Dir, "refresh")
	defer os.RemoveAll(dir)
	end := time.Now().Truncate(time.Minute).Add(-time.Minute)
	start := end.Add(-time.Duration(o.Rounds) * time.Minute)
	b := refreshBench{fleet: newFleet(start, end)}
	for i, bin := range []string{o.Bin, o.Baseline} {
		s, stop, err := o.newSingle(bin, filepath.Join(dir, fmt.Sprint(i)))
		if err != nil {
			return err
		}
		defer stop()
		if _, err := startAndWait(ctx, s); err != nil {
			return err
		}
		c := s.Client()
		c.HTTP.Transport = &http.Transport{DisableKeepAlives: !o.KeepAlive, DisableCompression: !o.Gzip}
		defer c.Close()
		b.servers, b.clients = append(b.servers, s), append(b.clients, c)
	}
	if err := b.ingestAndFlush(ctx, start); err != nil {
		return err
	}
	var ours, baseline, added []float64
	for round := range o.Rounds + 1 {
		now := start.Add(time.Duration(round) * time.Minute)
		if err := b.ingest(ctx, now); err != nil {
			return err
		}
		ms, err := b.measureInterleaved(ctx, now, round)
		if err != nil {
			return err
		}
		if round > 0 { // The first round fills the caches.
			ours, baseline, added = append(ours, ms[0]), append(baseline, ms[1]), append(added, 100*(ms[0]/ms[1]-1))
		}
	}
	fmt.Fprintf(o.Out, "\nCPU time of a refresh of all dashboards, median of %d: %.1f ms, baseline %.1f ms\nAdded in percent: %s\n",
		o.Rounds, median(ours), median(baseline), spread(added, "%+.1f"))
	return nil
}

// ingestAndFlush writes the history, and has each server flush it. Otherwise a server would flush it
// at a random time, after which its refreshes cost several percent more than those of the other.
func (b *refreshBench) ingestAndFlush(ctx context.Context, end time.Time) error {
	if err := b.ingest(ctx, end); err != nil {
		return err
	}
	for _, c := range b.clients {
		if _, err := c.Snapshot(ctx); err != nil { // A TSDB snapshot flushes the memtables.
			return err
		}
	}
	return nil
}

// measureInterleaved returns the CPU time of a refresh on two servers, in milliseconds. Each request
// goes to both in turn, because the speed of a machine varies more than the builds differ.
func (b *refreshBench) measureInterleaved(ctx context.Context, now time.Time, round int) ([2]float64, error) {
	refresh := func() error {
		for _, g := range dashboardPanels {
			for i, r := range g.requests(now) {
				for turn := range 2 {
					if _, err := r.send(ctx, b.clients[(round/2+i+turn)%2]); err != nil {
						return err
					}
				}
			}
		}
		return nil
	}
	var second time.Duration
	first, err := cpuDuring(b.servers[0], func() (err error) {
		second, err = cpuDuring(b.servers[1], refresh)
		return err
	})
	return [2]float64{first.Seconds() * 1000, second.Seconds() * 1000}, err
}
