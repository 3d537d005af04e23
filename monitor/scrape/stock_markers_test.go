// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"context"
	"math"
	"reflect"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
)

// markerModel gives Prometheus's loop the intended differences in stale markers. They cannot be removed
// from the transcript afterwards, because a marker makes the storage reject older samples.
type markerModel struct {
	log *appendLog

	mu      sync.Mutex
	job     *config.ScrapeConfig
	targets map[string]*modeledTarget // By address.
	stored  map[string]bool           // The series that have a committed sample.
}

type modeledTarget struct {
	live   map[string]liveSeries
	failed bool // Whether the last scrape has failed.
}

// liveSeries is a series that needs a marker if the next scrape lacks it.
type liveSeries struct {
	labels   labels.Labels
	cached   bool // Whether the scrape loop tracks it.
	recorded bool // Whether the state machine of a node tracks it.
}

func newMarkerModel(log *appendLog) *markerModel {
	return &markerModel{log: log, targets: map[string]*modeledTarget{}, stored: map[string]bool{}}
}

func (m *markerModel) configure(job *config.ScrapeConfig) {
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.job
	m.job = job
	if before == nil {
		return
	}
	other := *job
	other.SampleLimit, other.HTTPClientConfig = before.SampleLimit, before.HTTPClientConfig
	if reflect.DeepEqual(before, &other) { // The reload keeps the caches.
		return
	}
	for _, target := range m.targets {
		for key, series := range target.live {
			series.cached = false
			target.live[key] = series
		}
	}
}

func (m *markerModel) targetOf(ls labels.Labels) *modeledTarget {
	address := ls.Get("instance")
	if m.targets[address] == nil {
		m.targets[address] = &modeledTarget{}
	}
	return m.targets[address]
}

// track returns the state of a series after its sample x, in a scrape at the given time.
func (m *markerModel) track(x appendedSample, at int64) liveSeries {
	hasOwnTime := m.job.HonorTimestamps && (x.t != at || x.v == valueAtScrapeTime)
	isTracked := !hasOwnTime || m.job.TrackTimestampsStaleness
	isSynthesized := x.options.RejectOutOfOrder && x.st != 0
	return liveSeries{labels: x.labels, cached: isTracked || isSynthesized, recorded: isTracked}
}

func (m *markerModel) AppenderV2(ctx context.Context) storage.AppenderV2 {
	return &modeledAppender{loggedAppender: m.log.begin(ctx), model: m, present: map[string]bool{}}
}

type modeledAppender struct {
	*loggedAppender
	model    *markerModel
	accepted []appendedSample
	present  map[string]bool // True for the series with a sample or a marker, and false if it was rejected.
	up       *appendedSample // Nil unless the transaction is a scrape.
}

func (a *modeledAppender) Append(ref storage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (storage.SeriesRef, error) {
	a.model.mu.Lock()
	defer a.model.mu.Unlock()
	x := appendedSample{ls, st, t, v, h, fh, o}
	// After a scrape that has failed midway, Prometheus has markers for the samples that it discarded.
	if x.isMarker() && a.model.targetOf(ls).failed {
		return ref, nil
	}
	// The state machine skips the marker of a series that gains its own timestamp, if that lies between the
	// two scrapes. It cannot tell the sample from one of another target. It also skips the marker of a
	// series that was never stored.
	isBetween := func(y appendedSample) bool {
		return y.t > t-roundInterval.Milliseconds() && y.t <= t && labels.Equal(y.labels, ls)
	}
	if x.isMarker() && (slices.ContainsFunc(a.accepted, isBetween) || !a.model.stored[ls.String()]) {
		a.markers[x.String()] = true
		return ref, nil
	}
	ref, err := a.loggedAppender.Append(ref, ls, st, t, v, h, fh, o)
	a.present[ls.String()] = a.present[ls.String()] || err == nil || x.isMarker()
	if err == nil && !x.isMarker() {
		a.accepted = append(a.accepted, x)
		if o.MetricFamilyName == "up\xff" {
			a.up = &x
		}
	}
	return ref, err
}

func (a *modeledAppender) Commit() error {
	if a.up != nil {
		a.model.mu.Lock()
		a.endScrape(a.model.targetOf(a.up.labels))
		a.model.mu.Unlock()
	}
	return a.loggedAppender.Commit()
}

func (a *modeledAppender) endScrape(target *modeledTarget) {
	next := modeledTarget{live: map[string]liveSeries{}, failed: a.up.v == 0}
	for key, series := range target.live {
		isPresent, isExposed := a.present[key]
		switch {
		case isPresent:
		case next.failed && series.cached:
			// All series get a marker. Prometheus misses those that it has parsed before the error.
			appendMarker(a.loggedAppender, series.labels, a.up.t)
		case !series.recorded:
		case isExposed && !series.cached:
			next.live[key] = series // To the state machine, a series with a rejected sample is not missing.
		case !series.cached:
			// After a reload, the state machine ends a series at once. Prometheus waits for two more intervals.
			appendMarker(a.loggedAppender.AppenderV2, series.labels, a.up.t)
		case a.model.log.synthesizes:
			// The state machine also ends a series whose sample is withheld because its synthesis starts over.
			appendMarker(a.loggedAppender.AppenderV2, series.labels, a.up.t)
		}
	}
	for _, x := range a.accepted {
		series, key := a.model.track(x, a.up.t), x.labels.String()
		a.model.stored[key] = true
		if series.cached && !next.live[key].recorded {
			next.live[key] = series
		}
	}
	*target = next
}

// appendMarker ignores the error, because the marker may be out of order.
func appendMarker(to storage.AppenderV2, ls labels.Labels, t int64) {
	_, _ = to.Append(0, ls, 0, t, math.Float64frombits(value.StaleNaN), nil, nil, storage.AppendV2Options{RejectOutOfOrder: true})
}
