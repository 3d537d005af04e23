// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// DashboardOptions configures Dashboards.
type DashboardOptions struct {
	Options
	Instances int // Each has 100 series.
	Range     time.Duration
}

// dashboardInterval is the time between the samples of a series.
const dashboardInterval = 30 * time.Second

var dashboardQueries = []struct{ name, expr string }{
	{"Sum of rates", `sum by (job) (rate(http_requests_total[5m]))`},
	{"Error ratio", `sum by (path) (rate(http_requests_total{code=~"5.."}[5m])) / sum by (path) (rate(http_requests_total[5m]))`},
	{"99th percentile", `histogram_quantile(0.99, sum by (le, job) (rate(http_duration_seconds_bucket[5m])))`},
	{"Sum of gauges", `sum by (container) (memory_bytes)`},
	{"Top 10", `topk(10, max_over_time(memory_bytes[10m]))`},
	{"One host", `rate(http_requests_total{instance="host-7"}[5m])`},
	{"Join", `memory_bytes / on (instance) group_left sum by (instance) (memory_bytes)`},
}

// Dashboards prints the latency and CPU time of typical range queries on one node, a stock
// Prometheus and, if configured, a VictoriaMetrics. First evaluations and refreshes have their
// own tables. It fails if Deucalion and Prometheus disagree.
func Dashboards(ctx context.Context, o DashboardOptions) error {
	if o.Range < 2*time.Hour || o.Instances < 1 || o.Rounds < 1 {
		return fmt.Errorf("%w: the range must be at least 2h, and instances and repeat must be positive", bench.ErrOptions)
	}
	dir := filepath.Join(o.Dir, "dashboards")
	defer os.RemoveAll(dir)
	return o.withProducts(ctx, dir, func(servers []*local.Server) error { return runDashboards(ctx, o, servers) })
}

func runDashboards(ctx context.Context, o DashboardOptions, servers []*local.Server) error {
	end := time.Now().Truncate(time.Minute).Add(-time.Minute)
	if err := dashboardData(o, end).write(ctx, values(servers, (*local.Server).Client)); err != nil {
		return err
	}
	if err := settle(ctx, servers); err != nil {
		return err
	}
	if err := timeDashboards(ctx, o, servers, end, false); err != nil {
		return err
	}
	return timeDashboards(ctx, o, servers, end, true)
}

// dashboardSeries returns the series of the instances, and by how much each grows per sample. That
// is 0 for a gauge.
func dashboardSeries(instances int) (all []prompb.TimeSeries, growth []int) {
	for i := range instances {
		add := func(by int, name string, own ...string) {
			ls := client.Labels(append(own, "__name__", name, "instance", fmt.Sprint("host-", i), "job", fmt.Sprint("job-", i%5))...)
			slices.SortFunc(ls, func(a, b prompb.Label) int { return strings.Compare(a.Name, b.Name) })
			all, growth = append(all, prompb.TimeSeries{Labels: ls}), append(growth, by)
		}
		for path := range 4 {
			for k, le := range strings.Fields("0.005 0.01 0.05 0.1 0.25 0.5 1 2.5 5 +Inf") {
				add(3*(k+1)+path, "http_duration_seconds_bucket", "path", fmt.Sprint("/p", path), "le", le)
			}
		}
		for k := range 40 {
			add(k+1, "http_requests_total", "path", fmt.Sprint("/p", k/4), "code", []string{"200", "302", "404", "500"}[k%4])
		}
		for k := range 20 {
			add(0, "memory_bytes", "container", fmt.Sprint("c", k))
		}
	}
	return all, growth
}

func dashboardData(o DashboardOptions, end time.Time) backlog {
	all, growth := dashboardSeries(o.Instances)
	rng := rand.New(rand.NewPCG(1, 0))
	return backlog{series: all, end: end, span: o.Range, interval: dashboardInterval, add: func(s *prompb.TimeSeries, i, k int, t int64) {
		v := growth[i]*k + k/7
		if growth[i] == 0 {
			// No two gauges are equal, because the servers break the ties of topk differently.
			v = rng.IntN(1<<12)*len(all) + i
		}
		addFloat(s, t, v)
	}}
}

// timeDashboards prints a table of latencies and one of CPU times. With refresh, each round moves
// the range by one step, and the servers may use their result caches. CPU time matters too, because
// Deucalion and VictoriaMetrics use several cores for one query, which shortens it only on an idle
// machine.
func timeDashboards(ctx context.Context, o DashboardOptions, servers []*local.Server, end time.Time, refresh bool) error {
	var latencies, cpuTimes []dashboardRow
	for _, span := range []time.Duration{time.Hour, o.Range - 10*time.Minute} {
		step := max(15*time.Second, (span / 700).Truncate(dashboardInterval))
		for _, q := range dashboardQueries {
			rounds := make([]url.Values, o.Rounds)
			for round := range rounds {
				last := end
				if refresh {
					last = end.Truncate(step).Add(time.Duration(round+1-o.Rounds) * step)
				}
				rounds[round] = url.Values{
					"query": {q.expr}, "start": {fmt.Sprint(last.Add(-span).Unix())}, "end": {fmt.Sprint(last.Unix())}, "step": {fmt.Sprint(step.Seconds())},
				}
			}
			latency, cpu, err := timeRangeQueries(ctx, servers, rounds, refresh)
			if err == nil {
				err = checkRangeQuery(ctx, servers, rounds[len(rounds)-1], refresh)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", q.name, err)
			}
			name := fmt.Sprintf("%s, %.0f h", q.name, span.Hours())
			latencies = append(latencies, dashboardRow{name, latency})
			cpuTimes = append(cpuTimes, dashboardRow{name, cpu})
		}
	}
	title := "First evaluation"
	if refresh {
		title = "Refresh"
	}
	printDashboardTable(o.Out, title+", latency in ms", latencies)
	printDashboardTable(o.Out, title+", CPU ms", cpuTimes)
	fmt.Fprintf(o.Out, "\nThese are medians of %d rounds. All results agree with Prometheus.\n", o.Rounds)
	return nil
}

// dashboardRow has the milliseconds of one query, in the order of productNames.
type dashboardRow struct {
	name   string
	millis []float64
}

// printDashboardTable prints the rows and their geometric mean as Markdown, with the ratio of
// Deucalion to each peer.
func printDashboardTable(w io.Writer, title string, rows []dashboardRow) {
	products := productNames[:len(rows[0].millis)]
	ratioHeadings := values(products[stockIndex:], func(peer string) string { return "To " + peer })
	printHeadings(w, slices.Concat([]string{title}, products, ratioHeadings)...)

	mean := dashboardRow{name: "Geometric mean"}
	for i := range products {
		mean.millis = append(mean.millis, geometricMean(values(rows, func(r dashboardRow) float64 { return r.millis[i] })))
	}
	for _, r := range append(slices.Clip(rows), mean) {
		ratios := values(r.millis[stockIndex:], func(peer float64) float64 { return r.millis[deucalionIndex] / peer })
		printFigures(w, r.name, slices.Concat(r.millis, ratios))
	}
}

func geometricMean(xs []float64) float64 {
	logSum := 0.0
	for _, x := range xs {
		logSum += math.Log(x)
	}
	return math.Exp(logSum / float64(len(xs)))
}

// timeRangeQueries sends each query to the servers in turn, and returns their median latencies and
// CPU times in milliseconds.
func timeRangeQueries(ctx context.Context, servers []*local.Server, queries []url.Values, cached bool) (latency, cpu []float64, _ error) {
	send := get
	if cached { // Compression would take longer than most of these queries.
		send = func(ctx context.Context, url string) error { return fetch(ctx, url, "identity") }
	}
	took, used := make([][]float64, len(servers)), make([][]float64, len(servers))
	for _, params := range queries {
		for _, i := range rand.Perm(len(servers)) {
			d, err := cpuDuring(servers[i], func() error {
				start := time.Now()
				err := send(ctx, "http://"+servers[i].Addr+"/api/v1/query_range?"+params.Encode())
				took[i] = append(took[i], time.Since(start).Seconds()*1000)
				return err
			})
			if err != nil {
				return nil, nil, fmt.Errorf("%s: %w", productNames[i], err)
			}
			used[i] = append(used[i], d.Seconds()*1000)
		}
	}
	return values(took, median), values(used, median), nil
}

// checkRangeQuery returns an error unless all servers find data, and Deucalion agrees with
// Prometheus. VictoriaMetrics computes other values.
func checkRangeQuery(ctx context.Context, servers []*local.Server, params url.Values, cached bool) error {
	if !cached {
		params = bench.Uncached(params)
	}
	request := panelRequest{"query_range", params}
	var bodies [][]byte
	for i, s := range servers {
		c := s.Client()
		c.Header.Set("Accept-Encoding", "identity")
		resp, err := request.send(ctx, c)
		c.Close()
		if err != nil {
			return fmt.Errorf("%s: %w", productNames[i], err)
		}
		if !hasSeries(resp.Body) {
			return fmt.Errorf("the result of %s is empty", productNames[i])
		}
		bodies = append(bodies, resp.Body)
	}
	return request.check(bodies[deucalionIndex], bodies[stockIndex])
}
