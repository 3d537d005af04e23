// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/stretchr/testify/require"

	own "github.com/deucaliondb/deucalion/storage"
)

const (
	forwardInterval = 5 * time.Second
	// podRounds is the number of samples after which all series are replaced.
	podRounds = 100
	// smallBatches makes a hundredth of the samples load a queue as much as with the defaults.
	smallBatches = "max_samples_per_send: 20, capacity: 100"
)

// forwardCase is a load and an endpoint. Every endpoint rejects samples that are out of order.
type forwardCase struct {
	series  int
	queue   string // The fields of queue_config.
	latency time.Duration
	atomic  bool // Whether it stores nothing of a 1.0 request with such a sample, like Prometheus.
	// complains reports whether a request gets status 400 although it is stored. May be nil.
	complains func(samples int) bool
	failEvery int64         // Every so many requests get status 503, unless it is 0.
	maxLag    time.Duration // Once the queue has settled.
	settle    time.Duration
}

// forwardRun is a cluster that gets rounds of samples, and sends them to an endpoint.
type forwardRun struct {
	*grayRun
	forwardCase
	rounds, requests atomic.Int64
	down             atomic.Bool

	storeMu sync.Mutex     // Protects the fields below.
	newest  map[string]int // The latest round of each series.
	stored  map[int]int    // The samples of each round.
}

func runForwarding(t *testing.T, c forwardCase, play func(r *forwardRun)) {
	inWorld(t, 1, 1, func(w *world) {
		r := &forwardRun{grayRun: &grayRun{world: w}, forwardCase: c, newest: map[string]int{}, stored: map[int]int{}}
		l, err := w.net.Host(string(remoteStore), remoteStoreIP).Listen(remoteStoreIP + ":9201")
		require.NoError(w, err)
		server := &http.Server{Handler: r}
		go func() { _ = server.Serve(l) }() // Serve returns ErrServerClosed.
		defer time.Sleep(c.latency)
		defer server.Close()
		w.config = "global: {external_labels: {cluster: sim}}"
		w.editConfig = func(_ *machine, c *config.Config) {
			text := fmt.Sprintf("remote_write: [{name: store, url: 'http://%s:9201', queue_config: {%s}}]", remoteStoreIP, r.queue)
			parsed, err := config.Load(text, slog.New(slog.DiscardHandler))
			require.NoError(w, err)
			c.RemoteWriteConfigs = parsed.RemoteWriteConfigs
		}
		w.startCluster()
		defer w.stopAll()
		w.awaitHealthy()
		time.Sleep(10 * time.Second)

		ctx, cancel := context.WithCancel(w.Context())
		var load sync.WaitGroup
		defer load.Wait()
		defer cancel()
		load.Go(func() { r.writeRounds(ctx) })
		play(r)
	})
}

// writeRounds writes each round in five parts, and retries each until it is acknowledged.
func (r *forwardRun) writeRounds(ctx context.Context) {
	const parts = 5
	for step, at := 0, time.Now(); ctx.Err() == nil; step, at = step+1, at.Add(forwardInterval/parts) {
		pause(ctx, time.Until(at))
		round := step/parts + 1
		write := func(p *process) error {
			ctx, cancel := context.WithTimeout(ctx, clientTimeout)
			defer cancel()
			b := p.fsm.NewBatch()
			defer b.Release()
			for i := step % parts; i < r.series; i += parts {
				b.Series(labels.FromStrings("__name__", "m", "pod", strconv.Itoa(round/podRounds*r.series+i)))
				b.Add(own.Sample{T: at.UnixMilli(), V: float64(round)})
			}
			_, err := b.Commit(ctx, p.cluster.Requests)
			return err
		}
		for i := 0; ctx.Err() == nil && r.machines[i%len(r.machines)].use(write) != nil; i++ {
			pause(ctx, 10*time.Millisecond)
		}
		r.rounds.Store(int64((step + 1) / parts))
	}
}

type forwardedSample struct {
	pod   string
	round int
}

func decodeForwarded(req *http.Request, v2 bool) (samples []forwardedSample, _ error) {
	const podLabel = 2 // It follows the name and the external label.
	if v2 {
		write, err := remote.DecodeWriteV2Request(req.Body)
		if err != nil {
			return nil, err
		}
		for _, s := range write.Timeseries {
			samples = append(samples, forwardedSample{write.Symbols[s.LabelsRefs[2*podLabel+1]], int(s.Samples[0].Value)})
		}
		return samples, nil
	}
	write, err := remote.DecodeWriteRequest(req.Body)
	for _, s := range write.GetTimeseries() {
		samples = append(samples, forwardedSample{s.Labels[podLabel].Value, int(s.Samples[0].Value)})
	}
	return samples, err
}

func (r *forwardRun) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	v2 := strings.Contains(req.Header.Get("Content-Type"), "v2")
	samples, err := decodeForwarded(req, v2)
	number := r.requests.Add(1)
	time.Sleep(r.latency)
	if err != nil || r.down.Load() || r.failEvery > 0 && number%r.failEvery == 0 {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	r.storeMu.Lock()
	defer r.storeMu.Unlock()
	old := 0
	for _, x := range samples {
		if x.round < r.newest[x.pod] {
			old++
		}
	}
	if old > 0 && r.atomic && !v2 {
		http.Error(w, "out of order sample", http.StatusBadRequest)
		return
	}
	for _, x := range samples {
		if x.round > r.newest[x.pod] {
			r.newest[x.pod] = x.round
			r.stored[x.round]++
		}
	}
	if v2 {
		remote.WriteResponseStats{Samples: len(samples) - old}.SetHeaders(w)
	}
	if old > 0 || r.complains != nil && r.complains(len(samples)) {
		http.Error(w, fmt.Sprint("some samples were rejected in request ", number), http.StatusBadRequest)
	}
}

// lag returns the age of the oldest round of which the endpoint lacks a sample.
func (r *forwardRun) lag() time.Duration {
	r.storeMu.Lock()
	defer r.storeMu.Unlock()
	complete := 0
	for r.stored[complete+1] == r.series {
		complete++
	}
	return time.Duration(int(r.rounds.Load())-complete) * forwardInterval
}

// requireCurrent checks that the endpoint soon has all but the newest samples.
func (r *forwardRun) requireCurrent(after string) {
	r.Helper()
	before := r.requests.Load()
	time.Sleep(r.settle)
	r.Logf("after %s: lag %s, %v shards, %d requests", after, r.lag(), r.queueMetric("prometheus_remote_storage_shards"), r.requests.Load()-before)
	require.LessOrEqual(r, r.lag(), r.maxLag, "after %s", after)
}

func (r *forwardRun) leader() *machine {
	s := &injection{w: r.world, rng: r.rng(11, 0)}
	s.findLeader()
	return s.leader
}

func (r *forwardRun) queueMetric(name string) float64 { return r.leader().running.Load().metric(name) }

// requireTrueDelay compares the delays that our alert and Prometheus's mixin see with the real one.
func (r *forwardRun) requireTrueDelay() {
	r.Helper()
	const prefix = "prometheus_remote_storage_queue_highest_"
	mixin := r.queueMetric(prefix+"timestamp_seconds") - r.queueMetric(prefix+"sent_timestamp_seconds")
	tolerance := (forwardInterval + r.maxLag).Seconds()
	require.InDelta(r, r.lag().Seconds(), mixin, tolerance)
	require.InDelta(r, r.lag().Seconds(), r.queueMetric("deucalion_remote_storage_delay_seconds"), tolerance)
}

// Each endpoint needs several shards. It meets a reload and a failover, both with a backlog.
func TestForwarding(t *testing.T) {
	for name, edit := range map[string]func(c *forwardCase){
		"prometheus":         func(c *forwardCase) { c.atomic = true },
		"flaky prometheus":   func(c *forwardCase) { c.atomic, c.failEvery = true, 50 },
		"default batches":    func(c *forwardCase) { c.series, c.queue, c.latency = 6000, "min_shards: 1", 2*time.Second },
		"rejects some":       func(c *forwardCase) { c.complains = func(samples int) bool { return samples > 0 } },
		"rejects probes too": func(c *forwardCase) { c.complains = func(int) bool { return true } },
		"resharding outlasts the flush deadline": func(c *forwardCase) {
			c.series, c.latency, c.maxLag, c.settle = 50, 12*time.Second, time.Minute, 5*time.Minute
		},
	} {
		if testing.Short() && name != "prometheus" {
			continue
		}
		t.Run(name, func(t *testing.T) {
			c := forwardCase{series: 600, queue: smallBatches, latency: 400 * time.Millisecond, maxLag: 10 * time.Second, settle: 90 * time.Second}
			edit(&c)
			runForwarding(t, c, func(r *forwardRun) {
				outage := func() {
					r.down.Store(true)
					time.Sleep(time.Minute)
					r.requireTrueDelay()
					r.down.Store(false)
					time.Sleep(10 * time.Second)
				}
				r.requireCurrent("the start")
				r.requireTrueDelay()
				outage()
				r.queue += ", min_backoff: 40ms"
				for _, m := range r.machines {
					r.reload(m)
				}
				r.requireCurrent("a reload")
				outage()
				r.leader().kill(false)
				r.requireCurrent("a failover")
			})
		})
	}
}

// Neither drains nor probes may cost throughput that the queue cannot win back with more shards.
func TestForwardingAtMaxShards(t *testing.T) {
	const capacity = 1000 // Series, for four shards.
	runForwarding(t, forwardCase{
		series: capacity * 95 / 100, queue: smallBatches + ", min_shards: 4, max_shards: 4", latency: 400 * time.Millisecond,
		complains: func(samples int) bool { return samples > 0 }, maxLag: 5 * time.Second, settle: 3 * time.Minute,
	}, func(r *forwardRun) { r.requireCurrent("the start") })
}

// The series that end during the outage are sent too, by a leader that was elected after their end.
func TestForwardingAfterTwoHours(t *testing.T) {
	runForwarding(t, forwardCase{
		series: 20, queue: smallBatches, latency: 200 * time.Millisecond, atomic: true, maxLag: 5 * time.Second, settle: 2 * time.Minute,
	}, func(r *forwardRun) {
		r.requireCurrent("the start")
		r.down.Store(true)
		time.Sleep(110 * time.Minute)
		r.requireTrueDelay()
		r.leader().kill(false)
		time.Sleep(10 * time.Minute)
		r.requireTrueDelay()
		held := r.leader().running.Load().fsm.SeriesCount()
		r.down.Store(false)
		r.requireCurrent("the outage")
		require.Less(r, r.leader().running.Load().fsm.SeriesCount(), held, "the sent series are forgotten")
	})
}
