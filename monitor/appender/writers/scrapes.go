// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package writers

import (
	"math"
	"slices"
	"sort"

	own "github.com/deucaliondb/deucalion/storage"
)

// A scrape is kept or lost as a whole, so that no interval mixes the samples of two scrapes.

const never = math.MaxInt64

// result is the result of a scrape. The higher one counts in an interval that has several.
type result int

const (
	noScrape result = iota
	// placeholder is the sample up == 0 for a target on a machine that seems to be down.
	placeholder
	failed
	succeeded
)

type scrape struct {
	at     int64
	result result
}

// scrapesOf returns the scrapes that a target's series up and scrape_duration_seconds show.
func scrapesOf(up, durations []own.Sample) (all []scrape) {
	for _, x := range up {
		switch {
		case x.IsStale():
		case x.V != 0:
			all = append(all, scrape{x.T, succeeded})
		case len(between(durations, x.T, x.T+1)) > 0:
			all = append(all, scrape{x.T, failed})
		default:
			all = append(all, scrape{x.T, placeholder})
		}
	}
	return all
}

// scrapesFrom returns the scrapes from t on.
func scrapesFrom(all []scrape, t int64) []scrape {
	return all[sort.Search(len(all), func(n int) bool { return all[n].at >= t }):]
}

// bestIn returns the best result in the interval that starts at slot.
func (w Writer) bestIn(all []scrape, slot int64) (best result) {
	for _, s := range scrapesFrom(all, slot) {
		if s.at >= slot+w.Interval {
			break
		}
		best = max(best, s.result)
	}
	return best
}

// isAhead reports whether the local scrapes have a success in a later interval than the cluster's
// last one. The last local scrape does not count while the cluster has no scrape of its interval,
// because that scrape may still be running.
func (w Writer) isAhead(local, cluster []scrape) bool {
	for n, s := range slices.Backward(local) {
		rivals := scrapesFrom(cluster, w.slot(s.at))
		mayBeRunning := n == len(local)-1 && len(rivals) == 0
		if s.result == succeeded && !mayBeRunning {
			return !slices.ContainsFunc(rivals, func(r scrape) bool { return r.result == succeeded })
		}
	}
	return false
}

// fate says what becomes of a local scrape.
type fate int

const (
	lost fate = iota
	// fills is for a successful scrape in an interval in which the cluster's own one has failed. The
	// cluster keeps its report, because its rules have acted on that.
	fills
	kept
)

// decision is the fate of one local scrape.
type decision struct {
	at   int64
	fate fate
	// heir is the next local scrape that is not lost, or never. It inherits the stale markers of a lost one.
	heir int64
	// end is when a series of this scrape gets a stale marker unless it continues, or never. The next
	// scrape may lack that marker, because its node or its loop has not seen this one.
	end int64
	// isStored is whether the cluster has this very scrape, from a hand-over or from an earlier pass.
	isStored bool
	// nextIsForeign is whether end is a scrape that only the cluster has.
	nextIsForeign bool
}

// decide returns the fate of each local scrape of the target w. mayFail reports whether a failure at
// a time may be stored. Unless final is set, none is, because another island may have succeeded.
func decide(w Writer, local, cluster []scrape, mayFail func(int64) bool, final bool) []decision {
	all := make([]decision, len(local))
	var filled int64 = math.MinInt64 // An island that restarts scrapes its current interval again.
	for n, s := range local {
		slot := w.slot(s.at)
		stored := w.bestIn(cluster, slot)
		all[n].at = s.at
		switch {
		case slot == filled, s.result < w.bestIn(local, slot):
		case s.result == succeeded && stored <= placeholder:
			all[n].fate, filled = kept, slot
		case s.result == succeeded && stored == failed:
			all[n].fate, filled = fills, slot
		case stored == noScrape && final && mayFail(s.at):
			all[n].fate, filled = kept, slot
		}
	}
	findSuccessors(w, all, local, cluster, mayFail)
	return all
}

// findSuccessors completes the decisions, whose fates are set.
func findSuccessors(w Writer, all []decision, local, cluster []scrape, mayFail func(int64) bool) {
	// A failure that may not be stored still ends the series of the scrape before it.
	var nextKept, nextSuccess, nextFailure int64 = never, never, never
	for n, s := range slices.Backward(local) {
		d := &all[n]
		d.heir, d.end, d.isStored = nextKept, min(nextSuccess, nextFailure), hasScrapeAt(cluster, s.at)
		later := scrapesFrom(cluster, w.slot(s.at)+w.Interval)
		for len(later) > 0 && n == len(local)-1 && later[0].result == placeholder {
			later = later[1:] // The series of a machine that is down get no stale markers.
		}
		if len(later) > 0 && (nextKept == never || later[0].at < w.slot(nextKept)) {
			d.end, d.nextIsForeign = min(later[0].at, nextFailure), !hasScrapeAt(local, later[0].at)
		}
		switch {
		case d.fate != lost && s.result == succeeded:
			nextKept, nextSuccess, nextFailure = s.at, s.at, never
		case d.fate != lost: // It may be a placeholder, which ends no series.
			nextKept, nextSuccess, nextFailure = s.at, never, never
		case s.result != succeeded && !mayFail(s.at):
			nextFailure = s.at
		}
	}
}

func hasScrapeAt(all []scrape, t int64) bool {
	later := scrapesFrom(all, t)
	return len(later) > 0 && later[0].at == t
}

// addsNothing reports whether the cluster needs neither samples nor stale markers for the scrape.
func (d decision) addsNothing() bool { return d.fate == lost && !(d.isStored && d.nextIsForeign) }

// between returns the samples in the half-open range from mint to end.
func between(samples []own.Sample, mint, end int64) []own.Sample {
	from := sort.Search(len(samples), func(n int) bool { return samples[n].T >= mint })
	to := sort.Search(len(samples), func(n int) bool { return samples[n].T >= end })
	return samples[from:max(from, to)]
}

func hasValue(samples []own.Sample) bool {
	return slices.ContainsFunc(samples, func(x own.Sample) bool { return !x.IsStale() })
}
