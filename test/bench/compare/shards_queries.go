// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"fmt"
	"net/url"
	"time"

	"github.com/deucaliondb/deucalion/test/framework/local"
)

// routeTurn is how long a route is queried before the next one. The routes take turns, so that a
// change in the machine's speed affects all of them.
const (
	routeTurn  = time.Second / 3
	routeTurns = 9
)

// queryRoute is a way to query an installation, with its measurements for one query.
type queryRoute struct {
	name      string
	server    *local.Server
	processes []*local.Server // All whose CPU time counts, including idle followers.
	latencies []float64       // In milliseconds.
	cpu       time.Duration
}

// queryRoutes returns the routes to compare. The first is the baseline: one cluster without Thanos.
func queryRoutes(all []*installation) []*queryRoute {
	routes := []*queryRoute{{name: "one cluster, queried directly", server: all[0].leaders[0], processes: all[0].nodes}}
	add := func(mode string, thanos *local.Server, in *installation) {
		name := fmt.Sprintf("Thanos in %s mode, shards: %d", mode, len(in.clusters))
		routes = append(routes, &queryRoute{name: name, server: thanos, processes: append([]*local.Server{thanos}, in.nodes...)})
	}
	for _, in := range all {
		add("distributed", in.distributed, in)
	}
	for _, in := range all {
		if in.local != nil {
			add("local", in.local, in)
		}
	}
	return routes
}

// compareRoutes prints the median latency and the mean CPU time of a sum of rates on each route.
// Every response must match that of the baseline.
func compareRoutes(ctx context.Context, o ShardOptions, routes []*queryRoute, selector string, series int) error {
	start, end := o.Load.Start.Unix(), o.Load.Start.Add(time.Hour).Unix()
	for _, r := range routes {
		if err := r.await(ctx, fmt.Sprintf("count(%s @ %d)", selector, end), series); err != nil {
			return fmt.Errorf("%s: %w", r.name, err)
		}
	}
	params := url.Values{
		"query": {"sum by (label_02) (rate(" + selector + "[5m]))"},
		"start": {fmt.Sprint(start)}, "end": {fmt.Sprint(end)}, "step": {"60"},
	}
	base := routes[0]
	c := base.server.Client()
	defer c.Close()
	want, err := c.Get(ctx, "/api/v1/query_range", params)
	if err != nil {
		return err
	}
	if !hasSeries(want.Body) {
		return fmt.Errorf("%s: the result is empty: %s", base.name, want.Body)
	}
	for range routeTurns {
		for _, r := range routes {
			if err := r.takeTurn(ctx, params, want.Body); err != nil {
				return fmt.Errorf("%s: %w", r.name, err)
			}
		}
	}
	fmt.Fprintf(o.Out, "\n%-40s %14s %7s %16s %7s\n", fmt.Sprintf("sum of %d rates", series), "latency (ms)", "ratio", "total CPU (ms)", "ratio")
	for _, r := range routes {
		latency, cpu := median(r.latencies), r.cpuPerQuery()
		fmt.Fprintf(o.Out, "%-40s %14.1f %7.2f %16.1f %7.2f\n", r.name, latency, latency/median(base.latencies), cpu, cpu/base.cpuPerQuery())
	}
	return nil
}

// await waits until an instant query returns want, because Thanos must first find its endpoints.
func (r *queryRoute) await(ctx context.Context, expr string, want int) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	c := r.server.Client()
	defer c.Close()
	return local.Poll(ctx, func(ctx context.Context) error { return c.Expect(ctx, expr, float64(want)) })
}

// takeTurn repeats a range query for routeTurn.
func (r *queryRoute) takeTurn(ctx context.Context, params url.Values, want []byte) error {
	c := r.server.Client()
	defer c.Close()
	before, err := readUsages(r.processes)
	if err != nil {
		return err
	}
	for first := time.Now(); time.Since(first) < routeTurn; {
		began := time.Now()
		got, err := c.Get(ctx, "/api/v1/query_range", params)
		if err != nil {
			return err
		}
		r.latencies = append(r.latencies, time.Since(began).Seconds()*1000)
		if !equivalentResults(got.Body, want) {
			return fmt.Errorf("the response differs from that of one cluster:\n%.500s\n%.500s", got.Body, want)
		}
	}
	after, err := readUsages(r.processes)
	for i := range after {
		r.cpu += after[i].CPU - before[i].CPU
	}
	return err
}

// cpuPerQuery returns the mean CPU time in milliseconds.
func (r *queryRoute) cpuPerQuery() float64 {
	return r.cpu.Seconds() * 1000 / float64(len(r.latencies))
}
