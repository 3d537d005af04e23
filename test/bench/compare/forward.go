// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/bench/shapes"
)

const (
	// discoveryDelay is the time within which a server applies a change of its targets.
	discoveryDelay = 5 * time.Second
	// deliveryPoll is how often the delivered samples are counted.
	deliveryPoll = 20 * time.Millisecond
	// reportSeries is the number of series, such as up, that a server adds to each scrape.
	reportSeries = 5
)

// ForwardOptions configures Forward.
type ForwardOptions struct {
	Options
	Series   int
	Outage   time.Duration // How long the backlog grows.
	Latency  time.Duration // Of each request to the endpoint.
	Patience time.Duration // How long a start, and the delivery of the backlog, may take.
}

// Forward measures the highest rate of remote_write with the default queue_config, on three nodes
// and on a stock Prometheus, or three nodes of the baseline. Each side has the machine to itself.
// It sends the backlog of an outage, because a live load at that rate would spend the CPU time of a
// small machine on ingestion.
func Forward(ctx context.Context, o ForwardOptions) (err error) {
	if o.Series < 1 || o.Rounds < 1 || o.Outage <= 0 || o.Patience <= 0 || o.Latency < 0 {
		return fmt.Errorf("%w: --series, --repeat, --outage and --patience must be positive, and --latency must not be negative", bench.ErrOptions)
	}
	if o.Dir, err = filepath.Abs(o.Dir); err != nil {
		return err
	}
	var rounds [][2]namedFigures
	defer func() { printForwardTable(o, rounds) }() // Also after an interrupt.
	for round := 1; round <= o.Rounds; round++ {
		var results [2]namedFigures
		for i, bin := range []string{o.Baseline, o.Bin} {
			name := o.sideNames()[i]
			fmt.Fprintf(o.Out, "\n%s, run %d of %d\n", name, round, o.Rounds)
			r := newForwardRun(o, filepath.Join(o.Dir, fmt.Sprintf("forward-%d-%d", round, i)), results[i].add)
			err := r.runSteps(ctx, bin, r.buildBacklog, r.countBacklog, r.sendBacklog, r.checkDelivery)
			if err := errors.Join(err, r.close()); err != nil {
				return fmt.Errorf("%s, run %d: %w", name, round, err)
			}
		}
		rounds = append(rounds, results)
	}
	return nil
}

func printForwardTable(o ForwardOptions, rounds [][2]namedFigures) {
	if len(rounds) == 0 {
		return
	}
	sides := o.sideNames()
	fmt.Fprintf(o.Out, "\n%s, an outage of %s, and %s per request. Medians of %d runs.\n\n", shapes.Backlog(o.Series).Title, o.Outage, o.Latency, len(rounds))
	fmt.Fprintf(o.Out, "| Measurement | %s | %s | Ratio |\n|---|--:|--:|--:|\n", sides[0], sides[1])
	for row, name := range rounds[0][0].names {
		other := values(rounds, func(r [2]namedFigures) float64 { return r[0].values[row] })
		ours := values(rounds, func(r [2]namedFigures) float64 { return r[1].values[row] })
		ratios := values(rounds, func(r [2]namedFigures) float64 { return r[1].values[row] / r[0].values[row] })
		fmt.Fprintf(o.Out, "| %s | %s | %s | %s |\n", name, figure(median(other)), figure(median(ours)), spread(ratios, "%.2f"))
	}
}

// forwardRun is one run of Forward on one side.
type forwardRun struct {
	*startRun
	outage, latency time.Duration

	backlogEnd time.Time // The backlog has the samples before this whole second.
	backlog    int       // The number of those samples that the side has stored.
}

func newForwardRun(o ForwardOptions, dir string, onFigure func(name string, value float64)) *forwardRun {
	r := newStartRun(ColdStartOptions{Options: o.Options, Patience: o.Patience}, dir)
	r.shape, r.onFigure = shapes.Backlog(o.Series), onFigure
	return &forwardRun{startRun: r, outage: o.Outage, latency: o.Latency}
}

// buildBacklog starts the servers, and lets them scrape while the endpoint is down.
func (r *forwardRun) buildBacklog(ctx context.Context) error {
	r.side.receiver.SetDown(true)
	if err := r.startAll(ctx); err != nil {
		return err
	}
	starting, cancel := context.WithTimeout(ctx, r.patience)
	defer cancel()
	if err := r.awaitTargets(starting, "count(up)"); err != nil {
		return err
	}
	if err := sleep(ctx, r.outage); err != nil {
		return err
	}
	r.backlogEnd = time.Now().Truncate(time.Second)
	// Without any new samples, Prometheus would look at its write-ahead log only every 15 seconds.
	if err := r.site.KeepOneTarget(); err != nil {
		return err
	}
	return sleep(ctx, discoveryDelay)
}

func (r *forwardRun) countBacklog(ctx context.Context) error {
	server, last := r.side.servers[0], r.backlogEnd.Add(-time.Millisecond)
	span := time.Since(r.began).Round(time.Second)
	scraped, errScraped := server.total(ctx, "sum_over_time", []string{"scrape_samples_scraped"}, span, last)
	scrapes, errScrapes := server.total(ctx, "count_over_time", []string{"up"}, span, last)
	r.backlog = int(scraped + reportSeries*scrapes)
	return errors.Join(errScraped, errScrapes)
}

// sendBacklog ends the outage, and waits for the backlog. The rate and the CPU time omit its first
// tenth, in which the queue adds shards, and its last tenth, in which some shards have finished.
func (r *forwardRun) sendBacklog(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, r.patience)
	defer cancel()
	r.side.receiver.SetLatency(r.latency)
	r.side.receiver.SetDown(false)
	recovered := time.Now()
	from, err := r.awaitDelivery(ctx, r.backlog/10)
	if err != nil {
		return err
	}
	to, err := r.awaitDelivery(ctx, r.backlog*9/10)
	if err != nil {
		return err
	}
	shards, err := r.shards(ctx)
	if err != nil {
		return err
	}
	all, err := r.awaitDelivery(ctx, r.backlog)
	if err != nil {
		return err
	}
	samples := float64(to.samples - from.samples)
	if samples == 0 {
		return fmt.Errorf("a backlog of %d samples is too small to measure; raise --series or --outage", r.backlog)
	}
	r.report("Samples forwarded per second", samples/to.at.Sub(from.at).Seconds())
	r.report("CPU seconds per million samples, all servers", 1e6*(to.cpu-from.cpu).Seconds()/samples)
	r.report("Shards", shards)
	r.report("Samples in the backlog", float64(r.backlog))
	r.report("Seconds until the whole backlog has arrived", all.at.Sub(recovered).Seconds())
	return nil
}

// deliveryProgress is the state of a run at one time.
type deliveryProgress struct {
	at      time.Time
	samples int           // The delivered part of the backlog.
	cpu     time.Duration // Of all servers.
}

// awaitDelivery waits until the endpoint has at least the given number of samples of the backlog.
func (r *forwardRun) awaitDelivery(ctx context.Context, samples int) (deliveryProgress, error) {
	for r.delivered() < samples {
		if err := sleep(ctx, deliveryPoll); err != nil {
			return deliveryProgress{}, fmt.Errorf("the endpoint has received only %d of %d samples: %w", r.delivered(), r.backlog, err)
		}
	}
	p := deliveryProgress{at: time.Now(), samples: r.delivered()}
	for _, s := range r.side.servers {
		cpu, err := bench.CPUTime(s.PID())
		if err != nil {
			return p, withLog(err, s.Server)
		}
		p.cpu += cpu
	}
	return p, nil
}

func (r *forwardRun) delivered() int { return r.side.receiver.Samples(r.began, r.backlogEnd) }

// shards returns the number of shards of the server that sends.
func (r *forwardRun) shards(ctx context.Context) (most float64, _ error) {
	for _, s := range r.side.servers {
		m, err := fetchMetrics(ctx, s.Server)
		if err != nil {
			return 0, withLog(err, s.Server)
		}
		most = max(most, m.Sum("prometheus_remote_storage_shards"))
	}
	return most, nil
}

// checkDelivery fails if samples were sent twice, because those have inflated the rate.
func (r *forwardRun) checkDelivery(ctx context.Context) error {
	if err := sleep(ctx, r.latency+2*time.Second); err != nil {
		return err
	}
	if err := r.countBacklog(ctx); err != nil { // A busy server may have committed a scrape late.
		return err
	}
	if r.delivered() != r.backlog {
		return fmt.Errorf("the endpoint has received %d samples, but the backlog has %d", r.delivered(), r.backlog)
	}
	return nil
}
