// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	own "github.com/deucaliondb/deucalion/storage"
)

// A merge takes or leaves a scrape as a whole. Otherwise it would add the samples of a successful
// scrape to another node's failed one. The series up lists the scrapes of a target, and a sample
// belongs to a scrape if it has the target's labels and the scrape's timestamp.

const (
	upMetric = "up"
	// durationMetric is part of every scrape's report. Without it, up == 0 is only a placeholder for
	// a machine that seemed to be down, and that may have scraped its own targets as an island.
	durationMetric = "scrape_duration_seconds"
)

// scrapeDecision says whether to merge one local scrape.
type scrapeDecision struct {
	at      int64
	delay   uint32 // Milliseconds since the start of the scrape's interval.
	missing bool
}

// targetScrapes holds the local scrapes of a target, oldest first.
type targetScrapes struct {
	up       labels.Labels
	interval int64
	scrapes  []scrapeDecision
}

func (t targetScrapes) scrapeAt(at int64) (_ scrapeDecision, found bool) {
	n, found := slices.BinarySearchFunc(t.scrapes, at, func(s scrapeDecision, at int64) int { return cmp.Compare(s.at, at) })
	if !found {
		return scrapeDecision{}, false
	}
	return t.scrapes[n], true
}

// targetIndex lists the targets with the same job and instance.
type targetIndex map[[2]string][]targetScrapes

func jobAndInstance(ls labels.Labels) [2]string {
	return [2]string{ls.Get(model.JobLabel), ls.Get(model.InstanceLabel)}
}

// find returns the most specific target whose labels the series ls has, or the zero value.
func (x targetIndex) find(ls labels.Labels) (best targetScrapes) {
	if len(x) == 0 {
		return best
	}
	for _, t := range x[jobAndInstance(ls)] {
		matches := t.up.Len() > best.up.Len()
		t.up.Range(func(l labels.Label) {
			matches = matches && (l.Name == model.MetricNameLabel || ls.Get(l.Name) == l.Value)
		})
		if matches {
			best = t
		}
	}
	return best
}

// decideScrapes decides about all scrapes in local. It calls step for each series that it reads.
func (s *store) decideScrapes(ctx context.Context, local, replicated storage.Querier, step func(), skipFailed bool) (targetIndex, error) {
	selectMetric := func(q storage.Querier, name string) storage.SeriesSet {
		return q.Select(ctx, true, nil, labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, name))
	}
	knownUps := seriesCursor{open: func() storage.SeriesSet { return selectMetric(replicated, upMetric) }, step: step}
	knownDurations := seriesCursor{open: func() storage.SeriesSet { return selectMetric(replicated, durationMetric) }, step: step}
	var up, known, durations sampleBuffer
	index, targets := targetIndex{}, selectMetric(local, upMetric)
	for targets.Next() {
		step()
		ls := targets.At().Labels()
		up.load(targets.At())
		known.load(knownUps.find(ls))
		durations.load(knownDurations.find(labels.NewBuilder(ls).Set(model.MetricNameLabel, durationMetric).Labels()))
		if err := errors.Join(up.err, known.err, durations.err, ctx.Err()); err != nil {
			return nil, err
		}
		key := jobAndInstance(ls)
		index[key] = append(index[key], decideTarget(ls, s.schedules.get(ls), up.samples, known.samples, durations.samples, skipFailed))
	}
	return index, errors.Join(targets.Err(), knownUps.err(), knownDurations.err())
}

// decideTarget decides about the scrapes of a target, given its local and replicated samples of up,
// which it modifies, and its replicated samples of durationMetric.
func decideTarget(up labels.Labels, times schedule, local, known, durations []own.Sample, skipFailed bool) targetScrapes {
	isStale := func(x own.Sample) bool { return x.IsStale() }
	isPlaceholder := func(x own.Sample) bool { return x.V == 0 && !hasSample(durations, x.T, 1) }
	local, known = slices.DeleteFunc(local, isStale), slices.DeleteFunc(known, isStale)
	scraped := slices.DeleteFunc(slices.Clone(known), isPlaceholder)
	if !times.exact {
		times = estimateSchedule(local, scraped)
	}
	filled := own.NoTime // The start of the last interval that gets a scrape.
	decisions := make([]scrapeDecision, len(local))
	for n, x := range local {
		start := times.advance(local, n)
		missing := !hasSample(scraped, start, times.interval)
		if x.V == 0 {
			missing = !skipFailed && !hasSample(known, start, times.interval)
		}
		// An island that restarts scrapes its current intervals again.
		missing = missing && !(times.exact && start == filled)
		if missing {
			filled = start
		}
		decisions[n] = scrapeDecision{x.T, uint32(x.T - start), missing}
	}
	return targetScrapes{up, times.interval, decisions}
}
