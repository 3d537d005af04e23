// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

const (
	fleetHosts, fleetTeams, fleetPods = 4, 6, 180
	// The numbers of metrics of each type that a host and a pod have.
	hostMetrics, podMetrics = 110, 15
	// Only the first host has the long history, because only its graphs cover a day.
	longHistory, shortHistory = 25 * time.Hour, 75 * time.Minute
	// A quarter of the pods is replaced per hour.
	podReplacementInterval = 4 * time.Hour / fleetPods
	// The series of queue_bytes are only for remote read.
	queueSeries, queueHistory, queueInterval = 400, 150 * time.Minute, 10 * time.Second
)

// valueFunc returns the value of a series' nth sample.
type valueFunc func(rng *rand.Rand, n int) int

func constantValue(*rand.Rand, int) int      { return 1 }
func gaugeValue(rng *rand.Rand, _ int) int   { return 20000 + rng.IntN(1000) }
func counterValue(rng *rand.Rand, n int) int { return 700*n + rng.IntN(30) }
func noisyValue(rng *rand.Rand, _ int) int   { return rng.IntN(1 << 20) }

// fleetTarget is a simulated scrape target.
type fleetTarget struct {
	labels   []string
	series   []fleetSeries
	interval time.Duration
	next     time.Time // Of the next scrape.
	removed  time.Time // Zero if the target is never removed.
	scrapes  int
	stale    bool // The stale markers have been generated.
}

type fleetSeries struct {
	labels []prompb.Label
	value  valueFunc
}

func (t *fleetTarget) add(name string, v valueFunc, own ...string) {
	ls := labels.FromStrings(slices.Concat([]string{"__name__", name, "region", "west"}, t.labels, own)...)
	t.series = append(t.series, fleetSeries{prompb.FromLabels(ls, nil), v})
}

// scrapeUntil returns the samples before end that it has not returned yet.
func (t *fleetTarget) scrapeUntil(rng *rand.Rand, end time.Time) []prompb.TimeSeries {
	if t.stale || !t.next.Before(end) {
		return nil
	}
	out := make([]prompb.TimeSeries, len(t.series))
	for !t.stale && t.next.Before(end) {
		t.stale = !t.removed.IsZero() && !t.next.Before(t.removed)
		for i, s := range t.series {
			sample := prompb.Sample{Timestamp: t.next.UnixMilli(), Value: float64(s.value(rng, t.scrapes))}
			if t.stale {
				sample.Value = math.Float64frombits(value.StaleNaN)
			}
			out[i].Labels, out[i].Samples = s.labels, append(out[i].Samples, sample)
		}
		t.next = t.next.Add(t.interval)
		t.scrapes++
	}
	return out
}

func hostTarget(id int, first time.Time) *fleetTarget {
	t := &fleetTarget{next: first, interval: dashboardInterval, labels: []string{"job", "hosts", "host", fmt.Sprint("host-", id)}}
	for m := range hostMetrics {
		t.add(fmt.Sprint("host_level_", m), gaugeValue)
		for unit := range 1 + m%4 {
			t.add(fmt.Sprintf("host_events_%d_total", m), counterValue, "unit", fmt.Sprint("unit-", unit))
		}
	}
	return t
}

// podTarget returns a pod. Pods that replace each other have the same slot.
func podTarget(slot int, name string, first time.Time) *fleetTarget {
	t := &fleetTarget{next: first, interval: dashboardInterval, labels: []string{
		"job", "pods", "pod", name, "team", fmt.Sprint("team-", slot%fleetTeams), "host", fmt.Sprint("host-", slot/fleetTeams%fleetHosts),
	}}
	t.add("pod_service", constantValue, "service", fmt.Sprint("service-", slot/fleetTeams%8))
	t.add("pod_placement", constantValue, "pool", "shared")
	process := []string{"process", "main", "build", "v12", "cgroup", "/fleet/" + name}
	for m := range podMetrics {
		t.add(fmt.Sprint("pod_setting_", m), constantValue, "process", "main")
		t.add(fmt.Sprint("pod_level_", m), gaugeValue, process...)
		t.add(fmt.Sprintf("pod_events_%d_total", m), counterValue, process...)
	}
	return t
}

// fleet generates the samples of a small container cluster.
type fleet struct {
	targets []*fleetTarget
	rng     *rand.Rand
	written time.Time // All earlier samples have been written.
}

// newFleet returns a fleet whose dashboards can be refreshed between start and end.
func newFleet(start, end time.Time) *fleet {
	f := &fleet{rng: rand.New(rand.NewPCG(1, 0)), written: start.Add(-longHistory)}
	recent := start.Add(-shortHistory + 3*time.Second)
	f.targets = append(f.targets, hostTarget(0, f.written.Add(time.Second)))
	for id := 1; id < fleetHosts; id++ {
		f.targets = append(f.targets, hostTarget(id, recent))
	}
	running := make([]*fleetTarget, fleetPods)
	startPod := func(slot int, name string, at time.Time) {
		running[slot] = podTarget(slot, name, at)
		f.targets = append(f.targets, running[slot])
	}
	randomName := func() string { return fmt.Sprintf("pod-%08x", f.rng.Uint32()) }
	startPod(0, "pod-0", recent) // Panels select this pod by name, so it is never replaced.
	for slot := 1; slot < fleetPods; slot++ {
		startPod(slot, randomName(), recent)
	}
	for at := recent.Add(podReplacementInterval); at.Before(end); at = at.Add(podReplacementInterval) {
		slot := 1 + f.rng.IntN(fleetPods-1)
		running[slot].removed = at
		startPod(slot, randomName(), at)
	}
	broker := &fleetTarget{next: start.Add(-queueHistory), interval: queueInterval, labels: []string{"job", "broker"}}
	for queue := range queueSeries {
		broker.add("queue_bytes", noisyValue, "queue", fmt.Sprint(queue))
	}
	f.targets = append(f.targets, broker)
	return f
}

func (f *fleet) seriesCount() (n int) {
	for _, t := range f.targets {
		n += len(t.series)
	}
	return n
}

// writeUntil sends the same new samples to each server.
func (f *fleet) writeUntil(ctx context.Context, servers []*client.Client, end time.Time) error {
	const spanPerRequest, seriesPerRequest = 20 * time.Minute, 1000
	for f.written.Before(end) {
		f.written = f.written.Add(min(spanPerRequest, end.Sub(f.written)))
		var all []prompb.TimeSeries
		for _, t := range f.targets {
			all = append(all, t.scrapeUntil(f.rng, f.written)...)
		}
		for request := range slices.Chunk(all, seriesPerRequest) {
			for i, c := range servers {
				if err := c.Write(ctx, request); err != nil {
					return fmt.Errorf("write to %s: %w", productNames[i], err)
				}
			}
		}
	}
	return nil
}
