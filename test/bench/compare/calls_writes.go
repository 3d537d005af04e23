// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/bench"
)

const (
	pointsPerRequest = 1000
	writeInterval    = 15 * time.Second
	// maxWriteRange keeps the first samples of a kind from being out of order for Prometheus.
	maxWriteRange = 50 * time.Minute
	// writeTail is measured after the last response. VictoriaMetrics stores samples a second later.
	writeTail = 1500 * time.Millisecond
	// turnRequests go to one product before the next gets them.
	turnRequests = 60
)

// writeKind is one kind of write.
type writeKind struct {
	name string
	// request returns the data points of round k, for pointsPerRequest series from first on.
	request func(first, k int) (request, error)
	// after names the kind whose samples must be stored before. May be empty.
	after string
	// isText is set for a text import, which Prometheus lacks. With isFile, a cluster gets all
	// rounds from the deucalion command, and VictoriaMetrics gets them in one request.
	isText, isFile bool
	// meetsBlocks is set if the samples fall into the time of writeHistory.
	meetsBlocks bool
}

// writeRun is the run of Writes.
type writeRun struct {
	CallOptions
	products []*product
	start    time.Time // Of round 0.
}

// Writes prints the CPU time of every kind of write on three nodes and on their peers. It fails if
// a write fails on a node or on Prometheus.
func Writes(ctx context.Context, o CallOptions) error {
	if o.Series < 1 || o.Series%pointsPerRequest != 0 || o.Range < writeInterval || o.Range > maxWriteRange {
		return fmt.Errorf("%w: --series must be a positive multiple of 1000, and --range from 15s to 50m", bench.ErrOptions)
	}
	w := &writeRun{CallOptions: o, start: time.Now().Truncate(time.Second).Add(-o.Range - 10*writeInterval)}
	if !slices.ContainsFunc(w.kinds(), w.isSelected) {
		return fmt.Errorf("%w: --match selects no call", bench.ErrOptions)
	}
	setup := callSetup{nodes: 3, flags: []string{"--web.enable-otlp-receiver", "--enable-feature=exemplar-storage"}}
	return o.withCallProducts(ctx, setup, func(products []*product) error {
		w.products = products
		if err := w.writeHistory(ctx); err != nil {
			return err
		}
		fmt.Fprintf(o.Out, "Three nodes together, with %d series over %s for each kind.\n", o.Series, o.Range)
		costs, err := w.run(ctx)
		if o.Profiles == "" {
			o.printCallTables("CPU µs per data point", costs)
		}
		return err
	})
}

func (w *writeRun) isSelected(kind writeKind) bool { return w.Match.MatchString(kind.name) }

// writeHistory leaves the time before round 0 in blocks, which the oldest late samples meet.
func (w *writeRun) writeHistory(ctx context.Context) error {
	if !slices.ContainsFunc(w.kinds(), func(kind writeKind) bool { return kind.meetsBlocks && w.isSelected(kind) }) {
		return nil
	}
	history := backlog{
		end: w.start.Add(-writeInterval), span: 900 * writeInterval, interval: writeInterval,
		add: func(s *prompb.TimeSeries, _, k int, t int64) { addFloat(s, t, k) },
	}
	for i := range w.Series {
		history.series = append(history.series, prompb.TimeSeries{Labels: shopLabels("old_total", i)})
	}
	servers, clients := serversOf(w.products)
	if err := history.write(ctx, clients); err != nil {
		return err
	}
	for _, p := range w.products {
		if !p.isCluster() {
			continue
		}
		for _, c := range p.clients {
			if _, err := c.Snapshot(ctx); err != nil { // A TSDB snapshot flushes the memtables.
				return err
			}
		}
	}
	return settle(ctx, servers)
}

func (w *writeRun) run(ctx context.Context) (costs []callCost, _ error) {
	for _, kind := range w.kinds() {
		isNeeded := slices.ContainsFunc(w.kinds(), func(later writeKind) bool { return later.after == kind.name && w.isSelected(later) })
		if !w.isSelected(kind) && !isNeeded {
			continue
		}
		cost, err := w.measure(ctx, kind)
		if err != nil {
			return costs, err
		}
		costs = append(costs, cost)
	}
	return costs, nil
}

// measure omits round 0, which creates the series. A file is measured with its new series.
func (w *writeRun) measure(ctx context.Context, kind writeKind) (callCost, error) {
	cost := newCallCost("Remote write and OTLP", kind.name)
	if kind.isText {
		cost.group = "Text imports"
	}
	var requests []request
	perRound := w.Series / pointsPerRequest
	for n := range perRound * (1 + int(w.Range/writeInterval)) {
		r, err := kind.request(n%perRound*pointsPerRequest, n/perRound)
		if err != nil {
			return cost, err
		}
		requests = append(requests, r)
	}
	warmUp, requests := requests[:perRound], requests[perRound:]
	points := float64(len(requests) * pointsPerRequest)
	if kind.isFile {
		file := requests[0]
		file.body = slices.Concat(values(requests, func(r request) []byte { return r.body })...)
		if err := os.WriteFile(w.file(), file.body, 0o600); err != nil {
			return cost, err
		}
		defer os.Remove(w.file())
		warmUp, requests = nil, []request{file}
	}

	for _, p := range w.products {
		if err := p.failure(kind.name, w.send(ctx, p, kind, warmUp)); err != nil {
			return cost, err
		}
	}
	if err := sleep(ctx, writeTail); err != nil {
		return cost, err
	}
	if w.Profiles != "" && w.isSelected(kind) {
		p := w.products[deucalionIndex]
		return cost, w.profile(ctx, p, kind.name, func() error { return w.send(ctx, p, kind, requests) })
	}
	used, err := w.takeTurns(ctx, kind, requests)
	for p, cpu := range used {
		cost.cpu[p.index] = float64(cpu.Microseconds()) / points
	}
	return cost, err
}

// takeTurns returns the CPU time of each product that takes the requests. All are timed over the
// same period, so that a change of the machine's speed affects them alike.
func (w *writeRun) takeTurns(ctx context.Context, kind writeKind, requests []request) (map[*product]time.Duration, error) {
	used := map[*product]time.Duration{}
	for _, p := range w.products {
		before, err := p.cpuTime()
		if err != nil {
			return nil, err
		}
		used[p] = -before
	}
	for turn := range slices.Chunk(requests, turnRequests) {
		for p := range used {
			if err := w.send(ctx, p, kind, turn); err != nil {
				if err := p.failure(kind.name, err); err != nil {
					return nil, err
				}
				delete(used, p)
			}
		}
	}
	if err := sleep(ctx, writeTail); err != nil {
		return nil, err
	}
	for p := range used {
		after, err := p.cpuTime()
		if err != nil {
			return nil, err
		}
		used[p] += after
	}
	return used, nil
}

func (w *writeRun) file() string { return filepath.Join(w.Dir, "samples.txt") }

// send sends one request after the other, to the servers in turn.
func (w *writeRun) send(ctx context.Context, p *product, kind writeKind, requests []request) error {
	for n, r := range requests {
		switch {
		case kind.isText && p.index == stockIndex:
			return errors.ErrUnsupported
		case kind.isFile && p.isCluster():
			return p.command(ctx, "import", w.file())
		case r.path == otlpPath && p.index == victoriaIndex:
			r.path = "/opentelemetry/v1/metrics"
		}
		if _, err := r.send(ctx, p.clients[n%len(p.clients)]); err != nil {
			return err
		}
	}
	return nil
}
