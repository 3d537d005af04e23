// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// quantity is something that is measured for each server.
type quantity int

const (
	cpuPercent quantity = iota
	residentMiB
	anonymousMiB
	peakMiB
	writtenMiBPerHour
	flushesPerSecond
	targetsMillis
	writeMillis
	quantities
)

var quantityNames = [quantities]string{
	"CPU, % of a core", "resident MiB, median", "anonymous MiB, median", "resident MiB, peak since the start",
	"disk writes, MiB per hour", "disk flushes per second", "/api/v1/targets, median ms", "writes, median ms",
}

// serverCost holds NaN for a quantity that was not measured.
type serverCost [quantities]float64

type sideResult struct {
	costs []serverCost // The leader is the first.
	work  work
}

// total returns the sum over the servers, or the mean for a latency.
func (s sideResult) total(q quantity) (sum float64) {
	for _, c := range s.costs {
		sum += c[q]
	}
	if q == targetsMillis || q == writeMillis {
		return sum / float64(len(s.costs))
	}
	return sum
}

// shapeResult is the result of one run.
type shapeResult struct {
	title            string
	other, ours      sideResult
	second, victoria sideResult // Empty if they did not run.
}

func (r shapeResult) reference(q quantity) float64 { return r.other.total(q) }

func (r shapeResult) leader(q quantity) float64 { return r.ours.costs[0][q] }

func (r shapeResult) follower(q quantity) float64 {
	return (r.ours.costs[1][q] + r.ours.costs[2][q]) / 2
}

func (r shapeResult) ratio(q quantity) float64 { return r.ours.total(q) / r.other.total(q) }

func (r shapeResult) victoriaRatio(q quantity) float64 { return r.ours.total(q) / r.victoria.total(q) }

// ofSecond returns the result with the second cluster in place of the first.
func (r shapeResult) ofSecond() shapeResult {
	r.ours = r.second
	return r
}

func (o ShapeOptions) referenceName() string {
	if o.Baseline != "" {
		return "Baseline"
	}
	return "Prometheus"
}

func (r shapeResult) print(o ShapeOptions) {
	const row = "%-36s %10s %10s %10s %10s\n"
	fmt.Fprintf(o.Out, row, "", o.referenceName(), "leader", "follower", "ratio")
	for q := range quantities {
		fmt.Fprintf(o.Out, row, quantityNames[q], figure(r.reference(q)), figure(r.leader(q)), figure(r.follower(q)), figure(r.ratio(q)))
	}
	ours, other := r.ours.work, r.other.work
	fmt.Fprintf(o.Out, "Deucalion/%s: %.0f/%.0f scrapes, %.0f/%.0f rule results, %.0f/%.0f samples sent\n",
		o.referenceName(), ours.scrapes, other.scrapes, ours.recorded, other.recorded, ours.sent, other.sent)
	for i, s := range []sideResult{referenceSide: r.other, ourSide: r.ours, secondSide: r.second, victoriaSide: r.victoria} {
		if len(s.costs) > 0 {
			fmt.Fprintf(o.Out, "%-10s %5s %% of a core, %5s MiB, %.0f samples scraped, %.0f found by the probe\n",
				sideLabels[i], figure(s.total(cpuPercent)), figure(s.total(residentMiB)), s.work.scraped, s.work.probed)
		}
	}
}

// figure formats x with about three digits, or as a dash if it is not known.
func figure(x float64) string {
	switch {
	case math.IsNaN(x), math.IsInf(x, 0):
		return "-"
	case x < 10:
		return fmt.Sprintf("%.2f", x)
	case x < 100:
		return fmt.Sprintf("%.1f", x)
	}
	return fmt.Sprintf("%.0f", x)
}

type shapeColumn struct {
	heading   string
	value     func(shapeResult, quantity) float64
	quantity  quantity
	withRange bool
}

func (c shapeColumn) cell(runs []shapeResult) string {
	if len(runs) == 0 {
		return "-"
	}
	xs := values(runs, func(r shapeResult) float64 { return c.value(r, c.quantity) })
	if c.withRange && len(xs) > 1 && !math.IsInf(median(xs), 0) {
		return fmt.Sprintf("%s (%s to %s)", figure(median(xs)), figure(slices.Min(xs)), figure(slices.Max(xs)))
	}
	return figure(median(xs))
}

// printShapeTables prints the medians over the runs as Markdown.
func printShapeTables(o ShapeOptions, results []shapeResult) {
	fmt.Fprintf(o.Out, "\nMedians (and ranges) of %d runs of %s, after %s of warm-up, with up to %d shapes at once.\n",
		o.Rounds, o.Duration, o.WarmUp, o.Parallel)
	if !o.volumes {
		fmt.Fprintln(o.Out, "Disk writes and flushes were not measured.")
	}
	_, byTitle := group(results, func(r shapeResult) string { return r.title })
	printShapeTable(o, byTitle, []shapeColumn{
		{o.referenceName() + ", % of a core", shapeResult.reference, cpuPercent, false},
		{"Leader", shapeResult.leader, cpuPercent, false},
		{"Follower", shapeResult.follower, cpuPercent, false},
		{"CPU ratio", shapeResult.ratio, cpuPercent, true},
		{"Latency ratio of `/api/v1/targets`", shapeResult.ratio, targetsMillis, false},
	})
	printShapeTable(o, byTitle, []shapeColumn{
		{"Leader's peak, MiB", shapeResult.leader, peakMiB, false},
		{"Memory ratio", shapeResult.ratio, residentMiB, true},
		{"Ratio of peaks", shapeResult.ratio, peakMiB, false},
		{"Leader's disk writes, MiB/h", shapeResult.leader, writtenMiBPerHour, false},
		{"Ratio of disk writes", shapeResult.ratio, writtenMiBPerHour, false},
		{"Leader's disk flushes/s", shapeResult.leader, flushesPerSecond, false},
	})
	printSenderTable(o, byTitle)
	if o.Victoria != "" || o.SecondBin != "" {
		printPeerTable(o, o.Bin, results)
	}
	if o.SecondBin != "" {
		printPeerTable(o, o.SecondBin, values(results, shapeResult.ofSecond))
	}
}

// printPeerTable prints the ratios of the cluster of bin to both peers.
func printPeerTable(o ShapeOptions, bin string, results []shapeResult) {
	fmt.Fprintf(o.Out, "\nThe sum of three nodes of %s, divided by each peer:\n", bin)
	_, byTitle := group(results, func(r shapeResult) string { return r.title })
	printShapeTable(o, byTitle, []shapeColumn{
		{"CPU to " + o.referenceName(), shapeResult.ratio, cpuPercent, true},
		{"Memory to " + o.referenceName(), shapeResult.ratio, residentMiB, true},
		{"CPU to VictoriaMetrics", shapeResult.victoriaRatio, cpuPercent, true},
		{"Memory to VictoriaMetrics", shapeResult.victoriaRatio, residentMiB, true},
	})
}

func printShapeTable(o ShapeOptions, byTitle map[string][]shapeResult, columns []shapeColumn) {
	fmt.Fprint(o.Out, "\n| Workload |")
	for _, c := range columns {
		fmt.Fprintf(o.Out, " %s |", c.heading)
	}
	fmt.Fprintf(o.Out, "\n|---|%s\n", strings.Repeat("--:|", len(columns)))
	for _, s := range o.Shapes {
		runs, cells := byTitle[s.Title], []string{s.Title}
		if len(runs) < o.Rounds {
			cells[0] += fmt.Sprintf(" (%d of %d runs passed)", len(runs), o.Rounds)
		}
		for _, c := range columns {
			cells = append(cells, c.cell(runs))
		}
		fmt.Fprintf(o.Out, "| %s |\n", strings.Join(cells, " | "))
	}
}
