// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// gauge is something that is read from each server during a day.
type gauge int

const (
	cpuSeconds gauge = iota
	memoryMiB
	ownMemoryMiB // Anonymous memory, which omits the binary and the mapped blocks.
	peakMemoryMiB
	writtenMiB
	diskMiB
	oldestBlockHour // The start of the oldest block, in hours since the run began. NaN without blocks.
	goroutines
	openFiles
	flushes
	compactions
	equalChecks
	failedChecks
	raftTerm
	gauges
)

// reading is the state of a server at one time.
type reading [gauges]float64

// readings has a reading of Prometheus, and then one of each node.
type readings []reading

func (r readings) of(g gauge) perServer { return values(r, func(r reading) float64 { return r[g] }) }

// perServer has a figure of Prometheus, and then one of each node.
type perServer []float64

func (p perServer) nodes() (sum float64) {
	for _, x := range p[1:] {
		sum += x
	}
	return sum
}

func (p perServer) minus(q perServer) perServer {
	difference := make(perServer, len(p))
	for i := range p {
		difference[i] = p[i] - q[i]
	}
	return difference
}

func (p perServer) format(number func(float64) string) string {
	return strings.Join(values(p[1:], number), "+") + " to " + number(p[0])
}

func whole(x float64) string { return fmt.Sprintf("%.0f", x) }

func dayServerName(i int) string {
	if i == 0 {
		return "Prometheus"
	}
	return fmt.Sprint("n", i)
}

// stored is what a server has stored of some time.
type stored struct{ scrapes, results float64 }

// dayRecord has the observations of a day. Its table and its verdict depend on nothing else.
type dayRecord struct {
	began          time.Time
	targets, rules int // The rules are those that record one series each.

	steps    []readings // One per dayStep, from began on.
	hours    [][]stored // By complete hour, and by server.
	recounts [][]stored // The same hours shortly before they expire. The last ones have none.
	censuses []census   // Of the nodes' goroutines, by hour.

	queries, failedQueries int
}

// measured returns the readings of the complete hours, including both ends.
func (r *dayRecord) measured() []readings { return r.steps[:len(r.hours)*stepsPerHour+1] }

func (r *dayRecord) last() readings { return r.steps[len(r.hours)*stepsPerHour] }

// increase returns by how much a counter has risen in the last hours.
func (r *dayRecord) increase(g gauge, hours int) perServer {
	return r.last().of(g).minus(r.steps[(len(r.hours)-hours)*stepsPerHour].of(g))
}

// quarter returns the readings of a quarter of the run, from 0 to 3.
func (r *dayRecord) quarter(q int) []readings {
	steps := r.measured()[1:]
	return steps[q*len(steps)/4 : (q+1)*len(steps)/4]
}

// level returns the first decile of the nodes' sum in a quarter of the run. That is near the floor
// of a sawtooth, which unlike its median does not depend on the phase, but it ignores a short dip.
// The sum does not change when the leadership or a target moves.
func (r *dayRecord) level(g gauge, quarter int) float64 {
	sums := values(r.quarter(quarter), func(r readings) float64 { return r.of(g).nodes() })
	slices.Sort(sums)
	return sums[len(sums)/10]
}

func medians(steps []readings, g gauge) perServer {
	all := make(perServer, len(steps[0]))
	for i := range all {
		all[i] = median(values(steps, func(r readings) float64 { return r[i][g] }))
	}
	return all
}

// totals adds up the counts of each server.
func totals(hours [][]stored) (scrapes, results perServer) {
	scrapes, results = make(perServer, len(hours[0])), make(perServer, len(hours[0]))
	for _, hour := range hours {
		for i, s := range hour {
			scrapes[i] += s.scrapes
			results[i] += s.results
		}
	}
	return scrapes, results
}

// printHour prints the last complete hour.
func (r *dayRecord) printHour(w io.Writer) {
	withRatio := func(p perServer) string { return p.format(figure) + " = " + figure(p.nodes()/p[0]) }
	last := r.last()
	scrapes, results := totals(r.hours[len(r.hours)-1:])
	fmt.Fprintf(w, "hour %d: CPU s %s; written MiB %s; memory MiB %s; disk MiB %s; goroutines %s; open files %s; scrapes %s; rule results %s; "+
		"so far: flushes %s; compactions %.0f; checks %.0f; elections %.0f; oldest block from hour %s\n",
		len(r.hours), withRatio(r.increase(cpuSeconds, 1)), withRatio(r.increase(writtenMiB, 1)),
		withRatio(last.of(memoryMiB)), withRatio(last.of(diskMiB)), last.of(goroutines).format(whole), last.of(openFiles).format(whole),
		scrapes.format(whole), results.format(whole), last.of(flushes).format(whole), last.of(compactions).nodes(),
		last.of(equalChecks).nodes(), r.increase(raftTerm, len(r.hours))[1], last.of(oldestBlockHour).format(figure))
}

// printTable prints the complete hours as Markdown.
func (r *dayRecord) printTable(w io.Writer) {
	hours := len(r.hours)
	if hours == 0 {
		return
	}
	fmt.Fprintf(w, "\n| Over %d hours | Prometheus | Node 1 | Node 2 | Node 3 | Ratio |\n|---|--:|--:|--:|--:|--:|\n", hours)
	cost := func(name string, p perServer) {
		fmt.Fprintf(w, "| %s | %s | %s |\n", name, strings.Join(values(p, figure), " | "), figure(p.nodes()/p[0]))
	}
	count := func(name string, p perServer) {
		fmt.Fprintf(w, "| %s | %s | |\n", name, strings.Join(values(p, whole), " | "))
	}
	cost("CPU seconds", r.increase(cpuSeconds, hours))
	cost("Resident memory, median, MiB", medians(r.measured(), memoryMiB))
	cost("Resident memory, peak, MiB", r.last().of(peakMemoryMiB))
	cost("Written, MiB", r.increase(writtenMiB, hours))
	cost("Disk space, median of the last quarter, MiB", medians(r.quarter(3), diskMiB))
	scrapes, results := totals(r.hours)
	count("Scrapes stored", scrapes)
	count("Rule results stored", results)
	count("Flushes", r.last().of(flushes))
	count("Compactions of blocks", r.last().of(compactions))

	fmt.Fprintf(w, "\n%d scrapes and %d rule results were due. Failed queries: %d of %d. Passed consistency checks: %.0f. Elections: %.0f.\n",
		r.targets*roundsPerHour*hours, r.rules*roundsPerHour*hours, r.failedQueries, r.queries, r.last().of(equalChecks).nodes(), r.increase(raftTerm, hours)[1])
	for _, limit := range growthLimits {
		fmt.Fprintf(w, "The nodes' %s, first decile by quarter: %.0f, %.0f, %.0f, %.0f.\n", limit.name,
			r.level(limit.gauge, 0), r.level(limit.gauge, 1), r.level(limit.gauge, 2), r.level(limit.gauge, 3))
	}
	if !r.isFull() {
		fmt.Fprintln(w, "The run is too short to judge growth, flushes, compactions, the number of checks and the retention.")
	}
}
