// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/deucaliondb/deucalion/test/bench/shapes"
)

const (
	roundsPerHour = int(time.Hour / shapes.DayInterval)
	// nodeLossTolerance is the share of the scrapes and rule results that a node may lack. A replaced
	// target can have one scrape less, and a stall of the machine for a few seconds skips a round.
	nodeLossTolerance = 0.001
)

// growthLimit is how much the nodes' sum of a gauge may rise from one quarter of a run to the next.
type growthLimit struct {
	name            string
	gauge           gauge
	share, absolute float64
}

// The absolute limits are below a leak of one per hour on one node.
var growthLimits = []growthLimit{
	{name: "anonymous memory in MiB", gauge: ownMemoryMiB, share: 0.05},
	{name: "goroutines", gauge: goroutines, absolute: 5},
	{name: "open files", gauge: openFiles, absolute: 5},
}

func (r *dayRecord) isFull() bool { return time.Duration(len(r.hours))*time.Hour >= fullDay }

// verdict returns all reasons for which the complete hours of the run fail.
func (r *dayRecord) verdict() error {
	if len(r.hours) == 0 {
		return errors.New("no hour is complete")
	}
	errs := []error{r.checkStored(), r.checkRecounts()}
	if float64(r.failedQueries) > workTolerance*float64(r.queries) {
		errs = append(errs, fmt.Errorf("%d of %d dashboard queries failed", r.failedQueries, r.queries))
	}
	failed := r.last().of(failedChecks).nodes()
	if failed > 0 {
		errs = append(errs, fmt.Errorf("%.0f consistency checks found a mismatch or an error", failed))
	}
	if r.isFull() {
		errs = append(errs, r.checkUpkeep(), r.checkGrowth())
	}
	return errors.Join(errs...)
}

// checkStored compares each server with the schedule, because both sides could lack the same data.
func (r *dayRecord) checkStored() (err error) {
	check := func(what string, have perServer, perRound int) {
		due := float64(perRound * roundsPerHour * len(r.hours))
		for i, n := range have {
			tolerance := nodeLossTolerance
			if i == 0 { // Prometheus only has to do about the same work.
				tolerance = workTolerance
			}
			// Jitter can move a round across the edge of the counted time.
			allowed := max(tolerance*due, float64(perRound))
			if due-n > allowed {
				err = errors.Join(err, fmt.Errorf("%s has %.0f of %.0f %s", dayServerName(i), n, due, what))
			}
		}
	}
	scrapes, results := totals(r.hours)
	check("scrapes", scrapes, r.targets)
	check("rule results", results, r.rules)
	return err
}

// checkRecounts allows no loss of what a server once had.
func (r *dayRecord) checkRecounts() (err error) {
	for hour, recount := range r.recounts {
		for i, now := range recount {
			before := r.hours[hour][i]
			if now.scrapes < before.scrapes || now.results < before.results {
				err = errors.Join(err, fmt.Errorf("%s has lost data of hour %d: it had %v scrapes and %v rule results, and later %v and %v",
					dayServerName(i), hour+1, before.scrapes, before.results, now.scrapes, now.results))
			}
		}
	}
	return err
}

// checkUpkeep verifies that the measured cost includes the periodic work. The first and the last
// period can be incomplete, and an election can interrupt a consistency check.
func (r *dayRecord) checkUpkeep() (err error) {
	hours := float64(len(r.hours))
	atLeast := func(who, what string, have, want float64) {
		if have < want {
			err = errors.Join(err, fmt.Errorf("%s had %.0f %s instead of at least %.0f", who, have, what, want))
		}
	}
	for i, last := range r.last() {
		atLeast(dayServerName(i), "flushes", last[flushes], hours/2-2)
		if i > 0 { // Prometheus keeps its blocks of two hours.
			atLeast(dayServerName(i), "compactions", last[compactions], hours/6-1)
		}
		if math.IsNaN(last[oldestBlockHour]) || last[oldestBlockHour] < 1 {
			err = errors.Join(err, fmt.Errorf("the retention has not deleted the first hour from the disk of %s", dayServerName(i)))
		}
	}
	atLeast("the cluster", "consistency checks", r.last().of(equalChecks).nodes(), hours*3/4)
	return err
}

// checkGrowth compares the last three quarters of the run. A quarter is as long as the longest
// cycle, the compaction of six hours. Only two rises in a row fail, because the blocks accumulate
// into the third quarter.
func (r *dayRecord) checkGrowth() (err error) {
	for _, limit := range growthLimits {
		rises := func(from, to float64) bool { return to-from > limit.share*from+limit.absolute }
		second, third, fourth := r.level(limit.gauge, 1), r.level(limit.gauge, 2), r.level(limit.gauge, 3)
		if rises(second, third) && rises(third, fourth) {
			err = errors.Join(err, fmt.Errorf("the nodes keep growing in %s: %.0f, %.0f and %.0f in the last three quarters", limit.name, second, third, fourth))
			if limit.gauge == goroutines {
				err = fmt.Errorf("%w: %s", err, r.grownGoroutines())
			}
		}
	}
	return err
}
