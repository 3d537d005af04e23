// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"hash/crc32"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
)

// This file has the services that TestOnCall monitors. Their samples depend only on the seed and the
// time, so all servers see the same incidents.

// onCallRules takes a version, which a reload changes. An alert on pushed series keeps their job,
// whose name starts with "pushed". The first group reads both kinds of series, and the second adds
// them up. TrafficDrop is true only without the pushed series, and ErrorShare is caused by scraped
// ones.
const onCallRules = `
groups:
- name: apps
  rules:
  - {alert: QueueFull, expr: queue_full == 1, for: 30s, annotations: {version: '%d'}}
  - {alert: Errors, expr: 'rate(errors_total[1m]) > 0.3', for: 1m}
  - {alert: LastingErrors, expr: 'rate(errors_total[1m]) > 0.3', for: 10m}
  - {alert: Down, expr: up == 0, for: 30s, keep_firing_for: 30s}
  - {alert: LowTraffic, expr: '(sum(rate(requests_total[1m])) or vector(0)) < 3', for: 30s}
  - {record: 'instance:errors:ratio2m', expr: 'rate(errors_total[2m]) / rate(requests_total[2m])'}
  - {alert: ErrorRatio, expr: 'instance:errors:ratio2m > 0.45', for: 30s}
- name: mixed
  rules:
  - {record: 'service:requests:rate1m', expr: 'sum by (service) (rate(requests_total{job=~"app|pushed-app"}[1m]))'}
  - {alert: TrafficDrop, expr: 'sum(service:requests:rate1m) < 10', for: 90s}
  - {alert: ErrorShare, expr: 'rate(errors_total{job="app"}[1m]) / on (service) group_left service:requests:rate1m > 0.2', for: 30s}
- name: pods
  rules:
  - {record: 'service:errors:rate1m', expr: 'sum by (job, service) (rate(pod_errors_total[1m]))'}
  - {alert: PodErrors, expr: 'service:errors:rate1m > 0.6', for: 30s}
  - {alert: ErrorBudget, expr: 'avg_over_time(service:errors:rate1m[2m]) > 0.9'}
  - {alert: Lag, expr: '(lag > 0) * on (service) group_left (team) owner_info', for: 2m}
  - {alert: SenderSilent, expr: 'time() - timestamp(heartbeat) > 60'}
  - {alert: BatchLate, expr: 'time() - last_over_time(batch_success[3h]) > 700'}
- name: probes
  query_offset: 30s
  rules:
  - {alert: ProbeFailed, expr: probe_success == 0, for: 30s}
`

const (
	podLifetime   = 10 * time.Minute
	batchInterval = 10 * time.Minute // Longer than the lookback.
)

// serviceNames lists a service that is always broken, one that never is, and five that alternate.
var serviceNames = []string{"always", "never", "a", "b", "c", "d", "e"}

// onCallApps are the monitored applications.
type onCallApps struct{ w *world }

// incidents returns the periods up to now in which a part of a service is broken.
func (s onCallApps) incidents(part, service string) (all []period) {
	switch service {
	case "always":
		return []period{{simulationStart, forever}}
	case "never":
		return nil
	}
	// A forgotten alert expires between two incidents, so that it cannot hide a missing page.
	shortest, quiet, spread := 130*time.Second, expiryTime+2*time.Minute, 90*time.Second
	if part == "lag" { // Spikes that are too short for their alert.
		shortest, quiet, spread = 30*time.Second, 30*time.Second, 30*time.Second
	}
	rng := s.w.rng(20, int(crc32.ChecksumIEEE([]byte(part+service))))
	from := simulationStart.Add(time.Minute + upTo(rng, shortest+quiet))
	for !from.After(time.Now()) {
		to := from.Add(shortest + upTo(rng, spread))
		all = append(all, period{from, to})
		from = to.Add(quiet + upTo(rng, spread))
	}
	return all
}

// broken returns 1 during an incident, and 0 otherwise.
func (s onCallApps) broken(part, service string, at time.Time) float64 {
	for _, incident := range s.incidents(part, service) {
		if incident.contains(at) {
			return 1
		}
	}
	return 0
}

// errorCount counts one error for each second of p that is within an incident.
func (s onCallApps) errorCount(part, service string, p period) (count float64) {
	for _, incident := range s.incidents(part, service) {
		from := latest(incident.from, p.from)
		overlap := min(incident.to.Sub(from), p.to.Sub(from))
		count += max(overlap, 0).Seconds()
	}
	return count
}

func (s onCallApps) appMetrics(job, service string, at time.Time) map[string]float64 {
	return map[string]float64{
		"queue_full":     s.broken(job, service, at),
		"errors_total":   s.errorCount(job, service, period{simulationStart, at}),
		"requests_total": at.Sub(simulationStart).Seconds(),
	}
}

// serviceJob returns the scrape configuration of a job with one target for each service.
func serviceJob(job string) string {
	var text strings.Builder
	fmt.Fprintf(&text, "- job_name: %s\n  static_configs:\n", job)
	for _, service := range serviceNames {
		fmt.Fprintf(&text, "  - {targets: ['%s:80'], labels: {service: %s, __metrics_path__: /metrics/%s/%[2]s}}\n", fleetIP, service, job)
	}
	return text.String()
}

func (s onCallApps) serveMetrics(w http.ResponseWriter, r *http.Request) {
	job, service, now := r.PathValue("job"), r.PathValue("service"), time.Now()
	w.Header().Set("Content-Type", "text/plain")
	switch job {
	case "db":
		if s.broken(job, service, now) == 1 {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	case "probe":
		fmt.Fprintln(w, "probe_success", 1-s.broken(job, service, now))
		fmt.Fprintln(w, `owner_info{team="shop"} 1`)
	default:
		for name, value := range s.appMetrics(job, service, now) {
			fmt.Fprintln(w, name, value)
		}
	}
}

// pushBatch collects the samples that a sender takes at one time.
type pushBatch struct {
	at     time.Time
	series []prompb.TimeSeries
}

func (b *pushBatch) add(name, job, service, instance string, value float64) {
	ls := labels.FromStrings("__name__", name, "job", job, "service", service, "instance", instance)
	b.series = append(b.series, prompb.TimeSeries{
		Labels: prompb.FromLabels(ls, nil), Samples: []prompb.Sample{{Timestamp: b.at.UnixMilli(), Value: value}},
	})
}

// collectAgent takes the samples of an agent, whose metrics have the names of the scraped ones.
func (s onCallApps) collectAgent(b *pushBatch) {
	for _, service := range serviceNames {
		for name, value := range s.appMetrics("pushed-app", service, b.at) {
			b.add(name, "pushed-app", service, "edge", value)
		}
		b.add("up", "pushed-db", service, "edge", 1-s.broken("pushed-db", service, b.at))
	}
}

// collectPods takes the samples of pods and batch jobs, whose series end without stale markers.
func (s onCallApps) collectPods(b *pushBatch) {
	const job = "pushed-pods"
	for i, service := range serviceNames {
		stagger := time.Duration(i) * 2 * time.Minute
		replaced := b.at.Add(-stagger).Truncate(podLifetime).Add(stagger)
		b.add("pod_errors_total", job, service, "first", s.errorCount(job, service, period{simulationStart, b.at}))
		b.add("pod_errors_total", job, service, strconv.FormatInt(replaced.Unix(), 10), s.errorCount(job, service, period{replaced, b.at}))
		b.add("lag", job, service, "first", s.broken("lag", service, b.at))
		if s.broken("heartbeat", service, b.at) == 0 {
			b.add("heartbeat", job, service, "first", 1)
		}
		batchIsDue := (b.at.Sub(simulationStart)+stagger)%batchInterval < scrapeInterval
		if batchIsDue && s.broken("batch", service, b.at) == 0 {
			b.add("batch_success", job, service, "cron", float64(b.at.Unix()))
		}
	}
}

// pushFunc delivers a remote-write request, and returns the status of the response.
type pushFunc func(ctx context.Context, body []byte) int

func pushHeader() http.Header {
	return http.Header{"Content-Type": {"application/x-protobuf"}, "Content-Encoding": {"snappy"}}
}

// push sends a batch for each interval from first on, in order and with retries, until ctx is canceled.
func (s onCallApps) push(ctx context.Context, first time.Time, collect func(*pushBatch), send pushFunc) {
	for at := first; ctx.Err() == nil; at = at.Add(scrapeInterval) {
		pause(ctx, time.Until(at))
		batch := pushBatch{at: at}
		collect(&batch)
		body, err := (&prompb.WriteRequest{Timeseries: batch.series}).Marshal()
		assert.NoError(s.w, err)
		for backoff := minPushBackoff; ctx.Err() == nil; backoff = min(2*backoff, maxPushBackoff) {
			status := send(ctx, snappy.Encode(nil, body))
			if status < http.StatusInternalServerError && ctx.Err() == nil {
				assert.Equal(s.w, http.StatusNoContent, status, "status of the push of %s", clockTime(at))
				break
			}
			pause(ctx, backoff)
		}
	}
}
