// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"fmt"
)

// traits describe what an expression may do. They err on the side of being set, and an expression
// inherits those of its operands.
type traits uint

const (
	// histograms: the expression selects native histograms.
	histograms traits = 1 << iota
	// classicBuckets: the expression selects series with the label "le".
	classicBuckets
	// manyNames: two series may differ only in their name, so dropping the name merges them.
	manyNames
	// seesEmptyBuckets: the values depend on empty buckets, which only a stock TSDB returns.
	seesEmptyBuckets

	// shuffled: Prometheus returns the series in map order. The traits below follow from that.
	shuffled
	// peakVaries: PeakSamples includes the window of whichever series of a subquery comes last.
	peakVaries
	// operatorAnnotationsVary: a binary operator only annotates the last bad pair of each step.
	operatorAnnotationsVary
	// roundingVaries: the values are sums of positive numbers in map order.
	roundingVaries
)

func (t traits) has(all traits) bool { return t&all == all }

// expr is a PromQL expression.
type expr struct {
	text string
	traits
}

func (e expr) String() string { return e.text }

// compose formats an expression, which inherits the traits of the expressions among args.
func compose(format string, args ...any) expr {
	e := expr{text: fmt.Sprintf(format, args...)}
	for _, arg := range args {
		if operand, ok := arg.(expr); ok {
			e.traits |= operand.traits
		}
	}
	return e
}

func (e expr) with(t traits) expr { return expr{e.text, e.traits | t} }

func (e expr) withIf(condition bool, t traits) expr {
	if condition {
		return e.with(t)
	}
	return e
}
