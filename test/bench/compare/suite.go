// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// suite collects paired measurements of a baseline and of Deucalion, taken alternately. The
// baseline is a stock Prometheus unless Options.Baseline or the name of the measurement says
// otherwise.
type suite struct {
	Options
	names []string
	pairs map[string][][2]float64 // Baseline and Deucalion values by measurement name.
}

func (b *suite) add(name string, other, ours float64) {
	if b.pairs[name] == nil {
		b.names = append(b.names, name)
	}
	b.pairs[name] = append(b.pairs[name], [2]float64{other, ours})
}

// RunSuite compares Deucalion with a stock Prometheus and prints one table of ratios. It measures
// writes on three nodes. It measures everything else on one node, because the other nodes would
// make no difference.
func RunSuite(ctx context.Context, o Options) error {
	b := &suite{Options: o, pairs: map[string][][2]float64{}}
	defer b.print("baseline", "Deucalion") // A failure must not lose the earlier measurements.
	writes := b.writes
	if o.Baseline != "" {
		writes = b.writesAgainstBaseline
	}
	for round := range o.Rounds {
		if err := writes(ctx, round); err != nil {
			return err
		}
	}
	if o.WritesOnly {
		return nil
	}
	fmt.Fprintln(o.Out, "the writes are measured; an interrupt prints the results so far")
	for range o.Rounds {
		// Repeated, because peak memory depends on GC timing.
		if err := b.manySeries(ctx); err != nil {
			return err
		}
	}
	for _, measure := range []func(context.Context) error{b.longRange, b.restart} {
		if err := measure(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (b *suite) print(other, ours string) {
	fmt.Fprintf(b.Out, "\n%-76s %12s %12s   %s\n", "median", other, ours, "ratio [min..max]")
	for _, name := range b.names {
		pairs := b.pairs[name]
		ratio := spread(values(pairs, func(p [2]float64) float64 { return p[1] / p[0] }), "%.2f")
		stock := fmt.Sprintf("%.4g", median(values(pairs, func(p [2]float64) float64 { return p[0] })))
		if pairs[0][0] == 0 {
			stock, ratio = "-", ""
		}
		fmt.Fprintf(b.Out, "%-76s %12s %12.4g   %s\n", name, stock, median(values(pairs, func(p [2]float64) float64 { return p[1] })), ratio)
	}
}

// pair is a baseline server and a single Deucalion node that have the same samples.
type pair [2]*local.Server

// newSingle prepares a stock Prometheus if bin is empty, and otherwise one node. The caller must
// call the returned function to stop it.
func (o *Options) newSingle(bin, dir string) (*local.Server, func(), error) {
	if bin == "" {
		stock, err := local.NewStock(local.StockOptions{
			Bin: o.Stock, Dir: dir, Config: "global: {}\n", Flags: []string{"--web.enable-remote-write-receiver"},
		})
		if err != nil {
			return nil, nil, err
		}
		return stock.Server, func() { stock.Close() }, nil
	}
	// Use the same retention as Prometheus, because it determines the maximum block size.
	flags := append([]string{"--storage.tsdb.retention.time=10y"}, o.Flags...)
	node, err := local.NewCluster(local.ClusterOptions{Bin: bin, Dir: dir, Nodes: 1, Flags: flags})
	if err != nil {
		return nil, nil, err
	}
	return node.Nodes[0], func() { node.Close() }, nil
}

// withPair starts the baseline and one node, writes the load to both, and calls f. The servers are
// loaded one after the other, so that they do not compete for CPU.
func (b *suite) withPair(ctx context.Context, load bench.Options, f func(pair) error) error {
	dir := filepath.Join(b.Dir, "pair")
	defer os.RemoveAll(dir)
	var p pair
	for i, bin := range []string{b.Baseline, b.Bin} {
		s, stop, err := b.newSingle(bin, filepath.Join(dir, fmt.Sprint(i)))
		if err != nil {
			return err
		}
		defer stop()
		p[i] = s
	}
	load.Start = time.Now().Add(-time.Duration(load.Rounds+1) * load.Interval)
	for _, s := range p {
		if _, err := startAndWait(ctx, s); err != nil {
			return err
		}
		load.URLs = []string{"http://" + s.Addr + "/api/v1/write"}
		report, err := bench.Run(ctx, load)
		if err != nil {
			return err
		}
		fmt.Fprintf(b.Out, "%s: %d samples of %d series in %.0f s\n", s.Name, report.Samples, load.Series, report.Elapsed.Seconds())
	}
	return f(p)
}

// waitIdle waits until the servers have finished the background work caused by the load.
// Compacting a week of blocks takes a few seconds.
func waitIdle(ctx context.Context, servers []*local.Server) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for before := make([]time.Duration, len(servers)); ; {
		idle := true
		for i, s := range servers {
			u, err := bench.ReadUsage(s.PID())
			if err != nil {
				return err
			}
			idle = idle && u.CPU-before[i] < idlePeriod/20
			before[i] = u.CPU
		}
		if idle {
			return nil
		}
		select {
		case <-time.After(idlePeriod):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// startAndWait starts a server and returns how long it took to become ready.
func startAndWait(ctx context.Context, s *local.Server) (time.Duration, error) {
	start := time.Now()
	if err := s.Start(); err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, 5*readyTimeout)
	defer cancel()
	err := s.WaitReady(ctx)
	return time.Since(start), err
}

// idlePeriod is how long a server must use almost no CPU to count as idle.
const idlePeriod = 2 * time.Second

// get sends a request that no result cache can answer, and discards the response.
func get(ctx context.Context, target string) error {
	u, err := url.Parse(target)
	if err != nil {
		return err
	}
	u.RawQuery = bench.Uncached(u.Query()).Encode()
	return fetch(ctx, u.String(), "gzip")
}

// fetch is like get, but leaves the query as it is, so that a result cache may answer it.
func fetch(ctx context.Context, url, encoding string) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	if encoding != "gzip" { // The client only decompresses a response if it has set the header itself.
		req.Header.Set("Accept-Encoding", encoding)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	return nil
}

func (b *suite) load(series, rounds int, interval time.Duration) bench.Options {
	o := b.Load
	o.Series, o.Rounds, o.Interval, o.Duration = series, rounds, interval, 0
	return o
}

// manySeries compares the memory usage.
func (b *suite) manySeries(ctx context.Context) error {
	return b.withPair(ctx, b.load(300_000, 20, 15*time.Second), func(p pair) error {
		var peak [2]float64
		for i, s := range p {
			u, err := bench.ReadUsage(s.PID())
			if err != nil {
				return err
			}
			peak[i] = float64(u.Peak) / 300_000
		}
		b.add("1 node: peak memory per series (bytes), 300,000 series", peak[0], peak[1])
		return nil
	})
}

// longRange compares the disk usage of a week of data, and concurrent dashboards over it.
func (b *suite) longRange(ctx context.Context) error {
	load := b.load(10_000, 2520, 4*time.Minute)
	// Send all series in each request, so that none falls more than an hour behind.
	load.Batch = load.Series
	return b.withPair(ctx, load, func(p pair) error {
		return errors.Join(waitIdle(ctx, p[:]), b.blocks(p), b.dashboards(ctx, p, time.Now()))
	})
}

// restart compares the time to become ready after a kill, with 2 hours of data for 100,000 series.
func (b *suite) restart(ctx context.Context) error {
	return b.withPair(ctx, b.load(100_000, 480, 15*time.Second), func(p pair) error {
		var took [2]float64
		for i, s := range p {
			if err := s.Kill(); err != nil {
				return err
			}
			d, err := startAndWait(ctx, s)
			if err != nil {
				return err
			}
			took[i] = d.Seconds()
		}
		b.add("1 node: restart after kill -9 (s), 2 hours of 100,000 series", took[0], took[1])
		return nil
	})
}
