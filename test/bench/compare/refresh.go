// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// RefreshOptions configures Refresh.
type RefreshOptions struct {
	Options
	KeepAlive, Gzip bool
}

// remoteReads each select the series that have one label value.
var remoteReads = []struct {
	name, label, value string
	span               time.Duration
}{
	{"streamed remote read, 2.5 h", "job", "broker", queueHistory},
	{"streamed remote read, 24 h", "job", "hosts", 24 * time.Hour},
}

// cpuRow is the CPU time of a measurement in milliseconds, for each server that took part.
type cpuRow struct {
	name string
	ms   []float64
}

type refreshBench struct {
	servers []*local.Server
	clients []*client.Client
	fleet   *fleet
	rounds  [][]cpuRow

	// The numbers of Deucalion's responses, and of those that had the same bytes as Prometheus's.
	checked, identical int
}

// Refresh prints the CPU time of many small dashboard panels, of the smallest instant queries and
// of streamed remote reads, for the first load and for refreshes. It fails if Deucalion and
// Prometheus disagree.
func Refresh(ctx context.Context, o RefreshOptions) error {
	if o.Rounds < 1 {
		return fmt.Errorf("%w: repeat must be positive", bench.ErrOptions)
	}
	dir := filepath.Join(o.Dir, "refresh")
	defer os.RemoveAll(dir)
	return o.withProducts(ctx, dir, func(servers []*local.Server) error {
		// The simulated minutes are in the past, so that a round need not wait for the clock.
		end := time.Now().Truncate(time.Minute).Add(-time.Minute)
		start := end.Add(-time.Duration(o.Rounds) * time.Minute)
		b := refreshBench{servers: servers, fleet: newFleet(start, end)}
		for _, s := range servers {
			c := s.Client()
			c.HTTP.Transport = &http.Transport{DisableKeepAlives: !o.KeepAlive, DisableCompression: !o.Gzip}
			defer c.Close()
			b.clients = append(b.clients, c)
		}
		for now := start; !now.After(end); now = now.Add(time.Minute) {
			if err := b.ingest(ctx, now); err != nil {
				return err
			}
			rows, err := b.measureRound(ctx, now)
			if err != nil {
				return err
			}
			b.rounds = append(b.rounds, rows)
		}
		b.print(o)
		return nil
	})
}

// ingest writes the samples up to now, and waits for the background work that they cause.
func (b *refreshBench) ingest(ctx context.Context, now time.Time) error {
	if err := b.fleet.writeUntil(ctx, b.clients, now); err != nil {
		return err
	}
	if len(b.clients) > victoriaIndex { // VictoriaMetrics does not query buffered samples.
		if _, err := b.clients[victoriaIndex].Post(ctx, "/internal/force_flush", nil); err != nil {
			return err
		}
	}
	return waitIdle(ctx, b.servers)
}

func (b *refreshBench) measureRound(ctx context.Context, now time.Time) (rows []cpuRow, _ error) {
	total := cpuRow{"all dashboards", make([]float64, len(b.servers))}
	for _, g := range dashboardPanels {
		row, err := b.measurePanels(ctx, g, now)
		if err != nil {
			return nil, err
		}
		for i, ms := range row.ms {
			total.ms[i] += ms
		}
		rows = append(rows, cpuRow{"  " + row.name, row.ms})
	}
	smallest, err := b.measurePanels(ctx, smallestQueries, now)
	if err != nil {
		return nil, err
	}
	reads, err := b.measureReads(ctx, now)
	return slices.Concat([]cpuRow{total}, rows, []cpuRow{smallest}, reads), err
}

func (b *refreshBench) measurePanels(ctx context.Context, g panelGroup, now time.Time) (cpuRow, error) {
	requests := g.requests(now)
	bodies := make([][][]byte, len(b.servers))
	row, err := b.measure(fmt.Sprint(len(requests), " ", g.name), b.servers, func(server int) error {
		for _, r := range requests {
			resp, err := r.send(ctx, b.clients[server])
			if err != nil {
				return err
			}
			bodies[server] = append(bodies[server], resp.Body)
		}
		return nil
	})
	if err != nil {
		return row, err
	}
	for i, r := range requests {
		ours, stock := bodies[deucalionIndex][i], bodies[stockIndex][i]
		if err := r.check(ours, stock); err != nil {
			return row, err
		}
		// VictoriaMetrics computes other values, but must not save time by finding no data.
		if len(bodies) > victoriaIndex && hasSeries(stock) && !hasSeries(bodies[victoriaIndex][i]) {
			return row, fmt.Errorf("%v is empty on VictoriaMetrics: %w", r.params, errResponse)
		}
		b.checked++
		if bytes.Equal(ours, stock) {
			b.identical++
		}
	}
	return row, nil
}

// measureReads omits VictoriaMetrics, which does not support remote read.
func (b *refreshBench) measureReads(ctx context.Context, now time.Time) (rows []cpuRow, _ error) {
	for _, read := range remoteReads {
		var data [victoriaIndex]client.Data
		matcher := &prompb.LabelMatcher{Name: read.label, Value: read.value}
		row, err := b.measure(read.name, b.servers[:victoriaIndex], func(server int) (err error) {
			data[server], _, err = b.clients[server].ReadChunks(ctx, "deucalion-bench", now.Add(-read.span).UnixMilli(), now.UnixMilli(), matcher)
			return err
		})
		if err != nil {
			return nil, err
		}
		diff := client.Diff(data[stockIndex], data[deucalionIndex], 3)
		if len(diff) > 0 {
			return nil, fmt.Errorf("%s: %w: %v", read.name, errResponse, diff)
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// measure returns the CPU time that each server uses during its call of send. The order of the
// servers rotates from round to round.
func (b *refreshBench) measure(name string, servers []*local.Server, send func(server int) error) (cpuRow, error) {
	row := cpuRow{name, make([]float64, len(servers))}
	for turn := range servers {
		i := (turn + len(b.rounds)) % len(servers)
		used, err := cpuDuring(servers[i], func() error { return send(i) })
		if err != nil {
			return row, fmt.Errorf("%s on %s: %w", name, productNames[i], err)
		}
		row.ms[i] = used.Seconds() * 1000
	}
	return row, nil
}

func (b *refreshBench) print(o RefreshOptions) {
	fmt.Fprintf(o.Out, "\n%d series, keep-alive %t, gzip %t. All %d responses agree with Prometheus, %d byte for byte.\n",
		b.fleet.seriesCount(), o.KeepAlive, o.Gzip, b.checked, b.identical)
	b.printRounds(o, "First load, with empty result caches", b.rounds[:1])
	b.printRounds(o, "Refreshes, with warm result caches; Prometheus has none", b.rounds[1:])
}

func (b *refreshBench) printRounds(o RefreshOptions, title string, rounds [][]cpuRow) {
	fmt.Fprintf(o.Out, "\n%s\n%-30s%10s", title, fmt.Sprint("CPU ms, median of ", len(rounds)), productNames[deucalionIndex])
	for _, name := range productNames[stockIndex:len(b.servers)] {
		fmt.Fprintf(o.Out, "%17s%20s", name, "ratio [min..max]")
	}
	for k, row := range rounds[0] {
		ours := values(rounds, func(r []cpuRow) float64 { return r[k].ms[deucalionIndex] })
		fmt.Fprintf(o.Out, "\n%-30s%10.1f", row.name, median(ours))
		for i := stockIndex; i < len(row.ms); i++ {
			theirs := values(rounds, func(r []cpuRow) float64 { return r[k].ms[i] })
			ratios := values(rounds, func(r []cpuRow) float64 { return r[k].ms[deucalionIndex] / r[k].ms[i] })
			fmt.Fprintf(o.Out, "%17.1f%20s", median(theirs), spread(ratios, "%.2f"))
		}
	}
	fmt.Fprintln(o.Out)
}
