// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	labelMetrics, labelPods = 100, 600
	// Each call is repeated at least minLabelRounds times, and for at least minLabelTime.
	minLabelRounds = 7
	minLabelTime   = 200 * time.Millisecond
)

// labelCalls are like those of Grafana's variables and metric picker. Each series has its own id.
var labelCalls = []struct{ path, match string }{
	{"labels", ""},
	{"labels", `{job="apps"}`},
	{"label/__name__/values", ""},
	{"label/__name__/values", `{__name__=~".*metric.*"}`},
	{"label/namespace/values", `{job="apps"}`},
	{"label/pod/values", `metric_7{namespace="team-3"}`},
	{"label/id/values", ""},
	{"label/id/values", `{job="apps"}`},
	{"series", `metric_7`},
	{"series", `{namespace="team-3"}`},
	{"series", `{job="apps"}`},
}

// Labels prints the CPU time of label and series calls on one node and on a stock Prometheus.
func Labels(ctx context.Context, o Options, encoding string) error {
	dir := filepath.Join(o.Dir, "labels")
	defer os.RemoveAll(dir)
	stock, err := local.NewStock(local.StockOptions{
		Bin: o.Stock, Dir: filepath.Join(dir, "stock"), Flags: []string{"--web.enable-remote-write-receiver", "--web.enable-admin-api"},
	})
	if err != nil {
		return err
	}
	defer stock.Close()
	node, stop, err := o.newSingle(o.Bin, filepath.Join(dir, "ours"))
	if err != nil {
		return err
	}
	defer stop()
	// All samples are in one block range.
	b := labelBench{out: o.Out, servers: pair{stock.Server, node}, encoding: encoding, end: time.Now().Truncate(time.Hour).Add(-time.Minute)}
	for _, s := range b.servers {
		if _, err := startAndWait(ctx, s); err != nil {
			return err
		}
		if err := b.write(ctx, s); err != nil {
			return fmt.Errorf("write to %s: %w", s.Name, err)
		}
	}
	if err := b.printTable(ctx, "in memory"); err != nil {
		return err
	}
	if err := b.flush(ctx); err != nil {
		return err
	}
	return b.printTable(ctx, "in a block")
}

type labelBench struct {
	out      io.Writer
	servers  pair
	encoding string
	end      time.Time // Of the newest samples.
}

func (b labelBench) write(ctx context.Context, s *local.Server) error {
	c := s.Client()
	defer c.Close()
	samples := []prompb.Sample{{Timestamp: b.end.Add(-10 * time.Minute).UnixMilli()}, {Timestamp: b.end.UnixMilli()}}
	var all []prompb.TimeSeries
	for pod := range labelPods {
		for metric := range labelMetrics {
			ls := client.Labels("__name__", fmt.Sprint("metric_", metric), "id", fmt.Sprint("id-", len(all)), "job", "apps",
				"namespace", fmt.Sprint("team-", pod%12), "pod", fmt.Sprint("pod-", pod))
			all = append(all, prompb.TimeSeries{Labels: ls, Samples: samples})
		}
	}
	for request := range slices.Chunk(all, 5000) {
		if err := c.Write(ctx, request); err != nil {
			return err
		}
	}
	return nil
}

// flush moves the samples of both servers into a block. A TSDB snapshot does that for a node.
// Prometheus has to be restarted from its snapshot.
func (b labelBench) flush(ctx context.Context) error {
	stock := b.servers[0]
	theirs, ours := stock.Client(), b.servers[1].Client()
	defer theirs.Close()
	defer ours.Close()
	if _, err := ours.Snapshot(ctx); err != nil {
		return err
	}
	name, err := theirs.Snapshot(ctx)
	if err != nil {
		return err
	}
	stock.Kill()
	old := stock.Dir + ".old"
	if err := errors.Join(os.Rename(stock.Dir, old), os.Rename(filepath.Join(old, "snapshots", name), stock.Dir)); err != nil {
		return err
	}
	_, err = startAndWait(ctx, stock)
	return err
}

func (b labelBench) printTable(ctx context.Context, place string) error {
	if err := b.servers.waitIdle(ctx); err != nil {
		return err
	}
	// The range covers only some of the samples, so the node has to check each value.
	span := fmt.Sprintf("start=%d&end=%d", b.end.Add(-5*time.Minute).Unix(), b.end.Unix())
	fmt.Fprintf(b.out, "\n%-50s%16s%16s%16s%16s\n", "CPU ms (ratio to Prometheus), "+place, "plain", "range", "limit", "both")
	var ratios []float64
	for _, call := range labelCalls {
		fmt.Fprintf(b.out, "%-50s", call.path+" "+call.match)
		for _, params := range []string{"", span, "limit=100", span + "&limit=100"} {
			if call.match != "" {
				params += "&match[]=" + url.QueryEscape(call.match)
			}
			theirs, ours, err := b.measure(ctx, "/api/v1/"+call.path+"?"+params)
			if err != nil {
				return err
			}
			fmt.Fprintf(b.out, "%9.2f (%4.2f)", ours, ours/theirs)
			ratios = append(ratios, ours/theirs)
		}
		fmt.Fprintln(b.out)
	}
	fmt.Fprintf(b.out, "median ratio %.2f, highest ratio %.2f\n", median(ratios), slices.Max(ratios))
	return nil
}

// measure returns the median CPU time of a request in milliseconds. The servers take turns, so that
// other load affects both alike.
func (b labelBench) measure(ctx context.Context, path string) (theirs, ours float64, _ error) {
	var ms [len(b.servers)][]float64
	for start := time.Now(); len(ms[0]) < minLabelRounds || time.Since(start) < minLabelTime; {
		for i, s := range b.servers {
			used, err := cpuDuring(s, func() error { return fetch(ctx, "http://"+s.Addr+path, b.encoding) })
			if err != nil {
				return 0, 0, fmt.Errorf("%s on %s: %w", path, s.Name, err)
			}
			ms[i] = append(ms[i], used.Seconds()*1000)
		}
	}
	return median(ms[0]), median(ms[1]), nil
}

// cpuDuring returns the CPU time that a server uses while f runs.
func cpuDuring(s *local.Server, f func() error) (time.Duration, error) {
	before, errBefore := bench.CPUTime(s.PID())
	err := f()
	time.Sleep(time.Millisecond) // The clock lags while a thread of the server is still running.
	after, errAfter := bench.CPUTime(s.PID())
	return after - before, errors.Join(errBefore, err, errAfter)
}
