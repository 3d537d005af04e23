// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package parity_test

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	samplesPerSecond = 1600
	loadTargets      = 8

	// Each sample of serialMetric has a unique value, by which an endpoint identifies it.
	serialMetric = "serial"
	// firstSerial is higher than the values of up and the scrape_* series.
	firstSerial = 10_000
	// rejectedMetric has 5% of the series. An endpoint recognizes it by its negative values.
	rejectedMetric = "over_limit"

	// outage is several times as long as a shard's buffer lasts.
	outage = 35 * time.Second
	// maxDelay is the delay up to which an endpoint counts as up to date.
	maxDelay = 20 * time.Second
	// delayTolerance covers the scrape interval and the commit of a scrape.
	delayTolerance = 2 * interval
	// maxRequestRatio is the ratio of the default batch_send_deadline to the cluster's cap.
	maxRequestRatio = 5
)

// Each case begins with an outage of all endpoints. The cluster's failover or reload then comes in
// the middle of the backlog. Prometheus has only the outage, because it would drop its backlog, and
// so need fewer requests.
func TestForwarding(t *testing.T) {
	t.Parallel()
	for name, disturb := range map[string]func(*testing.T, *forwarder){
		"outage": func(*testing.T, *forwarder) {},
		"failover": func(t *testing.T, f *forwarder) {
			f.deliverPartOfBacklog(t)
			require.NoError(t, f.sender(t).Kill())
		},
		"reload": func(t *testing.T, f *forwarder) {
			f.deliverPartOfBacklog(t)
			f.revision = "changed"
			for _, e := range f.endpoints {
				if e.prometheus != nil {
					// With another batch size, one request has both resent and new samples.
					e.queueConfig = "max_samples_per_send: 1900"
				}
			}
			f.reload(t, f.config())
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testForwarding(t, disturb)
		})
	}
}

func testForwarding(t *testing.T, disturb func(*testing.T, *forwarder)) {
	cluster, prometheus := startForwarder(t, startCluster), startForwarder(t, startPrometheus)
	both := []*forwarder{prometheus, cluster}
	defer logEndpoints(t, both)
	for _, f := range both {
		f.reload(t, f.config())
	}
	time.Sleep(3 * interval)
	for _, f := range both {
		await(t, waitTimeout, "the first samples", f.checkUpToDate)
	}

	for _, f := range both {
		f.allow(0)
	}
	time.Sleep(outage)
	cluster.checkDelayMetrics(t, "in the outage", delayTolerance)
	disturb(t, cluster)
	// A new queue does not know that the endpoints already have a part of its backlog.
	cluster.checkDelayMetrics(t, "at the end of the outage", delayTolerance+maxDelay)
	for _, f := range both {
		f.allow(unlimited)
	}
	recovered := time.Now()
	await(t, waitTimeout, "the end of the backlog", cluster.checkUpToDate)
	t.Logf("the cluster has caught up after %s", time.Since(recovered).Round(time.Second))
	await(t, waitTimeout, "the end of the backlog", prometheus.checkUpToDate)

	// The endpoints must also stay up to date while the queues remove shards.
	time.Sleep(maxDelay)
	end := time.Now()
	want, got := prometheus.awaitComplete(t, end), cluster.awaitComplete(t, end)
	assert.InEpsilon(t, want, got, 0.2, "delivered samples, relative to Prometheus's")
	await(t, maxDelay, "the live samples", cluster.checkUpToDate)
	cluster.checkDelayMetrics(t, "after the outage", delayTolerance)
	for i, e := range cluster.endpoints {
		own, theirs := e.currentStatus(), prometheus.endpoints[i].currentStatus()
		assert.LessOrEqual(t, own.requests, maxRequestRatio*theirs.requests, "requests to the %s endpoint", e.name)
		assert.Equal(t, cluster.revision, own.revision, "configuration of the %s endpoint", e.name)
	}
}

func logEndpoints(t *testing.T, forwarders []*forwarder) {
	for _, f := range forwarders {
		for _, e := range f.endpoints {
			s := e.currentStatus()
			t.Logf("%s to the %s endpoint: %d requests, %d repeated samples, %s behind",
				f.name, e.name, s.requests, s.repeated, time.Since(s.newest).Round(time.Second))
		}
	}
}

// forwarder is a side with its own targets and endpoints.
type forwarder struct {
	*side
	targets   *fake.Targets
	endpoints []*endpoint
	revision  string
}

// startForwarder starts a side without its targets, because a queue sends only the samples that
// arrive after its start.
func startForwarder(t *testing.T, start func(*testing.T, string) *side) *forwarder {
	f := &forwarder{targets: startLoad(t), endpoints: startEndpoints(t), revision: "initial"}
	f.side = start(t, f.configWithoutTargets())
	return f
}

// startLoad starts targets that expose several samples of each series. A Prometheus receiver then
// rejects every request that is resent, whereas it would accept a series' newest sample again.
func startLoad(t *testing.T) *fake.Targets {
	const samplesPerSeries = 4
	const samplesPerScrape = samplesPerSecond * int(interval/time.Second) / loadTargets
	var serial atomic.Int64
	serial.Store(firstSerial)
	targets := fake.ServeTargets(func(w http.ResponseWriter, _ *http.Request) {
		now := time.Now().UnixMilli()
		for n := range samplesPerScrape / samplesPerSeries {
			name, sign := serialMetric, int64(1)
			if n%20 == 0 {
				name, sign = rejectedMetric, -1
			}
			for ms := now - samplesPerSeries; ms < now; ms++ {
				_, _ = fmt.Fprintf(w, "%s{n=\"%d\"} %d %d\n", name, n, sign*serial.Add(1), ms) // A failed scrape stores nothing.
			}
		}
	})
	t.Cleanup(targets.Close)
	return targets
}

func (f *forwarder) configWithoutTargets() string {
	config := fmt.Sprintf("global: {scrape_interval: %s}\nremote_write:\n", interval)
	for _, e := range f.endpoints {
		config += fmt.Sprintf("- {name: %s, url: %q, headers: {%s: %s}, queue_config: {%s}}\n",
			e.name, e.url, revisionHeader, f.revision, e.queueConfig)
	}
	return config
}

func (f *forwarder) config() string {
	return f.configWithoutTargets() + "scrape_configs:\n- " + f.targets.ScrapeConfig("load", loadTargets)
}

func (f *forwarder) allow(samples int) {
	for _, e := range f.endpoints {
		e.allow(samples)
	}
}

// deliverPartOfBacklog interrupts the outage for a few requests. The endpoints are then ahead of
// their replicated positions, so the next queues resend samples.
func (f *forwarder) deliverPartOfBacklog(t *testing.T) {
	f.allow(8 * samplesPerSecond)
	await(t, waitTimeout, "a part of the backlog", func() error {
		return f.checkEndpoints(func(e *endpoint) error {
			if e.currentStatus().allowed > 0 {
				return errors.New("too few samples")
			}
			return nil
		})
	})
}

func (f *forwarder) checkEndpoints(check func(*endpoint) error) error {
	var errs []error
	for _, e := range f.endpoints {
		if err := check(e); err != nil {
			errs = append(errs, fmt.Errorf("%s to the %s endpoint: %w", f.name, e.name, err))
		}
	}
	return errors.Join(errs...)
}

func (f *forwarder) checkUpToDate() error {
	return f.checkEndpoints(func(e *endpoint) error {
		delay := time.Since(e.currentStatus().newest)
		if delay > maxDelay {
			return fmt.Errorf("%s behind", delay.Round(time.Second))
		}
		return nil
	})
}

// checkDelayMetrics compares each endpoint's delay with the expressions of the alerts
// PrometheusRemoteWriteBehind and DeucalionRemoteWriteBehind.
func (f *forwarder) checkDelayMetrics(t *testing.T, when string, tolerance time.Duration) {
	err := retry(maxDelay, func() error {
		m := harness.Metrics(t, f.sender(t))
		return f.checkEndpoints(func(e *endpoint) error {
			ingested := queueGauge(m, "prometheus_remote_storage_queue_highest_timestamp_seconds", e.name)
			sent := queueGauge(m, "prometheus_remote_storage_queue_highest_sent_timestamp_seconds", e.name)
			mixin, own := ingested-sent, queueGauge(m, "deucalion_remote_storage_delay_seconds", e.name)
			actual := time.Since(e.currentStatus().newest).Seconds()
			mixinIsTrue := math.Abs(mixin-actual) <= tolerance.Seconds()
			// Our metric also covers the samples whose delivery the leader has not confirmed yet.
			ownIsTrue := own >= actual-tolerance.Seconds() && own <= actual+(tolerance+maxDelay).Seconds()
			if mixinIsTrue && ownIsTrue {
				return nil
			}
			return fmt.Errorf("%.0fs behind, but Prometheus's alert sees %.0fs, and ours %.0fs", actual, mixin, own)
		})
	})
	assert.NoError(t, err, "delay metrics %s", when)
}

// queueGauge returns NaN if the endpoint has no such gauge.
func queueGauge(m client.Metrics, name, endpoint string) float64 {
	for _, series := range m[name].GetMetric() {
		for _, l := range series.GetLabel() {
			if l.GetName() == "remote_name" && l.GetValue() == endpoint {
				return series.GetGauge().GetValue()
			}
		}
	}
	return math.NaN()
}

// awaitComplete waits until each endpoint has all samples that the side has stored up to a time,
// and returns their number.
func (f *forwarder) awaitComplete(t *testing.T, end time.Time) int {
	stored := storedSerials(t, f.sender(t), end)
	for _, e := range f.endpoints {
		await(t, 2*maxDelay, fmt.Sprintf("all samples of %s at the %s endpoint", f.name, e.name), func() error {
			missing := e.countMissing(t, stored)
			if missing > 0 {
				return fmt.Errorf("%d of %d samples are missing", missing, countBits(stored))
			}
			return nil
		})
	}
	return countBits(stored)
}

// storedSerials returns a bit set of the values of serialMetric up to a time.
func storedSerials(t *testing.T, s *local.Server, end time.Time) *big.Int {
	cl := s.Client()
	defer cl.Close()
	data, err := cl.Read(t.Context(), 0, end.UnixMilli(), &prompb.LabelMatcher{Name: "__name__", Value: serialMetric})
	require.NoError(t, err)
	serials := new(big.Int)
	for _, samples := range data {
		for _, sample := range samples {
			serials.SetBit(serials, int(math.Float64frombits(sample.Bits)), 1)
		}
	}
	return serials
}
