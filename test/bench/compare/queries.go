// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"fmt"
	"net/url"
	"time"

	"golang.org/x/sync/errgroup"
)

// The dashboard benchmark simulates this many panels per dashboard and this many concurrent users.
const (
	panels = 3
	users  = 20
)

// dashboards compares the time until all panels of all users have loaded. Each user queries
// different series.
func (b *suite) dashboards(ctx context.Context, p pair, now time.Time) error {
	var queries []url.Values
	for i := range users {
		for k, query := range [panels]string{
			`sum by (label_00) (rate(bench_metric_%d_total[30m]))`,
			`max by (label_01) (bench_metric_%d)`,
			`avg by (label_00) (increase(bench_metric_%d_total[1h]))`,
		} {
			span := []time.Duration{6 * time.Hour, 24 * time.Hour, 24 * time.Hour}[k]
			queries = append(queries, url.Values{
				"query": {fmt.Sprintf(query, 2*i+k%2)}, "start": {fmt.Sprint(now.Add(-span).Unix())}, "end": {fmt.Sprint(now.Unix())},
				"step": {fmt.Sprint(span.Seconds() / 240)},
			})
		}
	}
	const rounds = 9
	for round := range rounds + 1 {
		var took [2]float64
		for i, s := range p {
			start := time.Now()
			all, ctx := errgroup.WithContext(ctx)
			for _, q := range queries {
				all.Go(func() error { return get(ctx, "http://"+s.Addr+"/api/v1/query_range?"+q.Encode()) })
			}
			if err := all.Wait(); err != nil {
				return fmt.Errorf("dashboards of %s: %w", s.Name, err)
			}
			took[i] = time.Since(start).Seconds() * 1000
		}
		if round > 0 { // Round 0 is a warm-up.
			b.add(fmt.Sprintf("1 node: latency (ms), %d concurrent dashboards", users), took[0], took[1])
		}
	}
	return nil
}
