// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
)

// callCost is the CPU time of a call by the index of the product, or NaN if it was not measured.
type callCost struct {
	group, name string
	cpu         [baselineIndex + 1]float64
}

func newCallCost(group, name string) callCost {
	c := callCost{group: group, name: name}
	for i := range c.cpu {
		c.cpu[i] = math.NaN()
	}
	return c
}

func (c callCost) ratio(build, peer int) float64 { return c.cpu[build] / c.cpu[peer] }

// printCallTables prints Markdown: the calls, with the worst ratio to Prometheus first, and then a
// summary of their groups for each build.
func (o CallOptions) printCallTables(unit string, costs []callCost) {
	headings, peers := []string{unit, "Deucalion", "Prometheus", "VictoriaMetrics"}, []int{stockIndex, victoriaIndex}
	ratios := []string{"To Prometheus", "To VictoriaMetrics"}
	if o.Baseline != "" {
		headings, peers, ratios = append(headings, "Baseline"), append(peers, baselineIndex), append(ratios, "To the baseline")
	}
	printHeadings(o.Out, slices.Concat(headings, ratios)...)
	worstFirst := func(a, b callCost) int {
		return cmp.Compare(b.ratio(deucalionIndex, stockIndex), a.ratio(deucalionIndex, stockIndex))
	}
	for _, c := range slices.SortedStableFunc(slices.Values(costs), worstFirst) {
		figures := slices.Concat(c.cpu[:len(peers)+1], values(peers, func(peer int) float64 { return c.ratio(deucalionIndex, peer) }))
		printFigures(o.Out, fmt.Sprintf("`%.110s`", strings.ReplaceAll(c.name, "|", `\|`)), figures)
	}
	if o.Baseline != "" {
		printCallSummary(o.Out, "Baseline", baselineIndex, costs)
	}
	printCallSummary(o.Out, "Deucalion", deucalionIndex, costs)
}

func printCallSummary(w io.Writer, title string, build int, costs []callCost) {
	printHeadings(w, title, "To Prometheus: geometric mean", "Worst", "To VictoriaMetrics: geometric mean", "Worst")
	_, byGroup := group(costs, func(c callCost) string { return c.group })
	for _, name := range slices.Compact(values(costs, func(c callCost) string { return c.group })) {
		var figures []float64
		for _, peer := range []int{stockIndex, victoriaIndex} {
			ratios := values(byGroup[name], func(c callCost) float64 { return c.ratio(build, peer) })
			ratios = slices.DeleteFunc(ratios, math.IsNaN)
			logSum, worst := 0.0, math.Inf(-1)
			for _, r := range ratios {
				logSum, worst = logSum+math.Log(r), max(worst, r)
			}
			figures = append(figures, math.Exp(logSum/float64(len(ratios))), worst)
		}
		printFigures(w, name, figures)
	}
}

func printHeadings(w io.Writer, headings ...string) {
	fmt.Fprintf(w, "\n| %s |\n|---|%s\n", strings.Join(headings, " | "), strings.Repeat("--:|", len(headings)-1))
}

func printFigures(w io.Writer, name string, figures []float64) {
	fmt.Fprintf(w, "| %s | %s |\n", name, strings.Join(values(figures, figure), " | "))
}
