// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package memory_test

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// senders is the number of concurrent write requests.
const senders = 4

// writes is a remote write load, followed by a dashboard that queries the data. Its time range is
// divided into slots, and each request fills one slot of one instance.
type writes struct {
	series       int // Series per round.
	labels       podLabels
	uniqueRoutes bool // Whether each series has its own value of the label "route".
	churn        bool // Whether each round replaces all pods.

	end    time.Time     // End of the last slot.
	slot   time.Duration // Length of a slot.
	rounds []round       // In the order of sending. There is one round for each slot.
	pause  time.Duration // Time between rounds for background work, such as compaction.

	panels    []string      // Range queries over all slots, which are sent at once.
	panelStep time.Duration // Defaults to slot.
}

// round holds the requests for one slot.
type round struct {
	slot    int
	samples int // Per series.
	buckets int // 0 for float samples.
}

// inOrder returns rounds that fill n slots from the oldest to the newest.
func inOrder(n, samples int) []round {
	rounds := make([]round, n)
	for i := range rounds {
		rounds[i] = round{slot: i, samples: samples}
	}
	return rounds
}

type request struct {
	round
	instance int
}

// slotEnd returns the timestamp of the last sample in a slot.
func (w *writes) slotEnd(slot int) int64 {
	return w.end.Add(-time.Duration(len(w.rounds)-1-slot) * w.slot).UnixMilli()
}

// value returns the value of the i-th sample in each series of r. Values are positive integers, so
// their sum is exact and changes if any sample is lost.
func (r request) value(i int) int {
	n := r.slot*1000 + i
	return 1 + r.instance%100 + 10*n + n*n%7
}

// sum returns the sum of all samples of r.
func (r request) sum() (sum int) {
	for i := range r.samples {
		sum += r.value(i) * seriesPerInstance
	}
	return sum
}

// samples returns the samples of each series of r.
func (w *writes) samples(r request) *prompb.TimeSeries {
	var s prompb.TimeSeries
	for i := range r.samples {
		t := w.slotEnd(r.slot) - int64(r.samples-1-i)*w.slot.Milliseconds()/int64(r.samples)
		if r.buckets > 0 {
			s.Histograms = append(s.Histograms, newHistogram(t, r.value(i), r.buckets))
		} else {
			s.Samples = append(s.Samples, prompb.Sample{Timestamp: t, Value: float64(r.value(i))})
		}
	}
	return &s
}

func (w *writes) run(ctx context.Context, s *server, o *outcome) func(context.Context) error {
	acknowledged := w.sendAll(ctx, s, o)
	w.showDashboard(ctx, s, o)
	return func(ctx context.Context) error {
		for instance, requests := range acknowledged {
			err := retry(ctx, func(ctx context.Context) error { return w.verify(ctx, s, instance, requests) })
			if err != nil {
				return fmt.Errorf("instance %d: %w", instance, err)
			}
		}
		return nil
	}
}

// sendAll sends all rounds, and returns the acknowledged requests by instance. It gives up when a
// request has been retried in vain, because a real sender would be stuck on that request.
func (w *writes) sendAll(ctx context.Context, s *server, o *outcome) map[int][]request {
	var (
		mu           sync.Mutex
		acknowledged = map[int][]request{}
		encoders     [senders]encoder
		instances    = w.series / seriesPerInstance
	)
	for n, round := range w.rounds {
		first := 0
		if w.churn {
			first = n * instances
		}
		g, gctx := errgroup.WithContext(ctx)
		for sender := range senders {
			g.Go(func() error {
				for i := sender; i < instances; i += senders {
					r := request{round, first + i}
					rejection, err := w.send(gctx, s, &encoders[sender], r)
					if err != nil {
						return err
					}
					if o.record(rejection); rejection == nil {
						mu.Lock()
						acknowledged[r.instance] = append(acknowledged[r.instance], r)
						mu.Unlock()
					}
				}
				return nil
			})
		}
		if err := g.Wait(); err != nil {
			o.record(err)
			break
		}
		sleep(ctx, w.pause)
	}
	return acknowledged
}

// send sends r and retries like a remote write client. A response that must not be retried is
// returned as rejection.
func (w *writes) send(ctx context.Context, s *server, e *encoder, r request) (rejection, err error) {
	body, err := e.encode(w, r)
	if err != nil {
		return nil, err
	}
	err = retry(ctx, func(ctx context.Context) error {
		resp, err := s.api.WriteBody(ctx, body)
		if err != nil {
			return err
		}
		if resp.Status >= http.StatusInternalServerError || resp.Status == http.StatusTooManyRequests {
			return resp.Err()
		}
		rejection = resp.Err()
		return nil
	})
	return rejection, err
}

// showDashboard sends all panels at once. Like Grafana, it does not retry.
func (w *writes) showDashboard(ctx context.Context, s *server, o *outcome) {
	step := fmt.Sprint(cmp.Or(w.panelStep, w.slot).Seconds())
	o.panels = make([]*client.Result, len(w.panels))
	var wg sync.WaitGroup
	for i, query := range w.panels {
		wg.Go(func() {
			var err error
			o.panels[i], err = s.api.QueryRange(ctx, query, w.slotEnd(-1), w.end.UnixMilli(), step)
			o.record(err)
		})
	}
	wg.Wait()
}

// verify checks the sum of the samples of each request. All requests belong to instance.
func (w *writes) verify(ctx context.Context, s *server, instance int, requests []request) error {
	seconds := fmt.Sprint(w.slot.Seconds())
	sums := fmt.Sprintf(`sum_over_time({instance="%d"}[%ss])`, instance, seconds)
	if requests[0].buckets > 0 {
		sums = "histogram_sum(" + sums + ")"
	}
	result, err := s.api.QueryRange(ctx, "sum("+sums+")", w.slotEnd(0), w.end.UnixMilli(), seconds)
	if err != nil {
		return err
	}
	for _, r := range requests {
		if err := expectValue(result, w.slotEnd(r.slot), r.sum()); err != nil {
			return err
		}
	}
	return nil
}
