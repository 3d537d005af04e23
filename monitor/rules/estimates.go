// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/memory"
)

const (
	// estimateRetention is how long estimates are kept, in milliseconds. Longer ranges have a gap.
	estimateRetention = int64(time.Hour / time.Millisecond)
	// estimatesDivisor and maxEstimateBytes limit the memory of all estimates. Beyond that, a series
	// keeps only its newest sample.
	estimatesDivisor, maxEstimateBytes = 64, 256 << 20
	// estimatedPointBytes is the memory of one point, including the spare capacity of its slice.
	estimatedPointBytes = 32
)

// estimates holds the results of both evaluations for the series that compared rules have withheld.
// A rule that reads such a series is compared too, and each of its evaluations sees the matching
// estimate. So "errors:sum > 5" pages whenever "sum(errors) > 5" would. Safe for concurrent use.
type estimates struct {
	mu     sync.Mutex                    // Protects the fields below.
	byRule map[rules.Rule]*ruleEstimates // Has each compared rule that has been evaluated.
	bytes  int64
}

type ruleEstimates struct {
	series map[uint64]estimate // By the hash of their labels.
	bytes  int64
	since  int64 // The time of the first complete evaluation, or math.MaxInt64.
}

// estimate is a withheld series. Its points are never modified, so a copy needs no lock.
type estimate struct {
	labels        labels.Labels
	with, without promql.Series // See outcome.
	newest        int64
	withheldAt    int64 // The latest time at which the series was withheld.
}

func (e estimate) series(assume assumption) storage.Series {
	s := e.with
	if assume == assumeAbsent {
		s = e.without
	}
	s.Metric = e.labels
	return promql.NewStorageSeries(s)
}

// begin notes that a rule is being evaluated. With reset, it drops the rule's estimates.
func (x *estimates) begin(rule rules.Rule, reset bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	old := x.byRule[rule]
	if old != nil && !reset {
		return
	}
	next := &ruleEstimates{series: map[uint64]estimate{}, since: math.MaxInt64}
	if old != nil {
		x.bytes, next.since = x.bytes-old.bytes, old.since
	}
	x.byRule[rule] = next
}

// has reports whether a query at the given time sees the results of a rule. Groups catch up on their
// missed slots independently, so the first results may still be incomplete, or be for a later time.
func (x *estimates) has(rule rules.Rule, at int64) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	r := x.byRule[rule]
	return r != nil && r.since <= at
}

// retain drops the estimates of the rules that a reload has replaced.
func (x *estimates) retain(current map[rules.Rule]*rules.Group) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for rule, r := range x.byRule {
		if current[rule] == nil {
			x.bytes -= r.bytes
			delete(x.byRule, rule)
		}
	}
}

// add adds the results of a rule's evaluation. A series that was withheld earlier gets a stale
// marker if it is in neither list. A stored sample with the same timestamp takes precedence.
func (x *estimates) add(rule rules.Rule, at int64, withheld, recorded []outcome) {
	x.mu.Lock()
	defer x.mu.Unlock()
	r := x.byRule[rule]
	if r == nil {
		return
	}
	r.since = min(r.since, at)
	outcomes := map[uint64]outcome{}
	for _, o := range slices.Concat(recorded, withheld) {
		outcomes[o.labels.Hash()] = o
	}
	for _, o := range withheld {
		e := r.series[o.labels.Hash()]
		e.labels, e.withheldAt = o.labels, at
		r.series[o.labels.Hash()] = e
	}
	oldest := at - estimateRetention
	if x.bytes > min(memory.Limit()/estimatesDivisor, maxEstimateBytes) {
		oldest = at
	}
	maps.DeleteFunc(r.series, func(_ uint64, e estimate) bool { return e.withheldAt < oldest })
	x.bytes, r.bytes = x.bytes-r.bytes, 0
	for hash, e := range r.series {
		if e.newest < at { // A slot can be evaluated twice.
			e.with, e.without = extend(e.with, outcomes[hash].with, oldest, at), extend(e.without, outcomes[hash].without, oldest, at)
			e.newest = at
		}
		r.series[hash] = e
		r.bytes += int64(e.labels.ByteSize()) + pointBytes(e.with) + pointBytes(e.without)
	}
	x.bytes += r.bytes
}

// extend drops the points before oldest, and adds a sample, or a stale marker if it is nil.
func extend(s promql.Series, sample *promql.Sample, oldest, at int64) promql.Series {
	for len(s.Floats) > 0 && s.Floats[0].T < oldest {
		s.Floats = s.Floats[1:]
	}
	for len(s.Histograms) > 0 && s.Histograms[0].T < oldest {
		s.Histograms = s.Histograms[1:]
	}
	if oldest == at { // Releases the arrays.
		s = promql.Series{}
	}
	switch {
	case sample == nil:
		s.Floats = append(s.Floats, promql.FPoint{T: at, F: math.Float64frombits(value.StaleNaN)})
	case sample.H != nil:
		s.Histograms = append(s.Histograms, promql.HPoint{T: at, H: sample.H.Copy()})
	default:
		s.Floats = append(s.Floats, promql.FPoint{T: at, F: sample.F})
	}
	return s
}

func pointBytes(s promql.Series) int64 {
	bytes := len(s.Floats) * estimatedPointBytes
	n := len(s.Histograms)
	if n > 0 {
		bytes += n * (estimatedPointBytes + s.Histograms[n-1].H.Size())
	}
	return int64(bytes)
}

// matching returns the estimates of some rules that match a selector and have been withheld since
// mint.
func (x *estimates) matching(writers []rules.Rule, selector labels.Selector, mint int64) (all []estimate) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, rule := range writers {
		if x.byRule[rule] == nil {
			continue
		}
		for _, e := range x.byRule[rule].series {
			if e.withheldAt >= mint && selector.Matches(e.labels) {
				all = append(all, e)
			}
		}
	}
	return all
}
