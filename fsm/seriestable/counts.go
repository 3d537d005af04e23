// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import (
	"iter"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// valueCounts holds the number of series for each value of one label.
type valueCounts struct {
	values seriesutil.Dict
	series []int32 // Indexed by the value's number in values.
	used   int     // Number of values with at least one series.
	// last is the number of the most recently counted value. It saves a lookup, because consecutive
	// series share most of their labels.
	last  int
	bytes int
}

func (c *valueCounts) add(value string, n int) {
	if len(c.series) == 0 || c.values.Strings()[c.last] != value {
		var added bool
		if c.last, added = c.values.Add(value); added {
			c.series = append(c.series, 0)
		}
	}
	if c.series[c.last] == 0 {
		c.used++
	}
	if c.series[c.last] += int32(n); c.series[c.last] == 0 {
		c.used--
	}
}

// all yields each value that has series, with their number.
func (c *valueCounts) all() iter.Seq2[string, int] {
	return func(yield func(string, int) bool) {
		for i, value := range c.values.Strings() {
			if n := c.series[i]; n > 0 && !yield(value, int(n)) {
				return
			}
		}
	}
}

// compact drops the values without series once there are many of them, because each one keeps the
// whole label set of a dropped series in memory.
func (c *valueCounts) compact() {
	if len(c.series)-c.used <= c.used/8 {
		return
	}
	left := valueCounts{bytes: c.bytes}
	for value, n := range c.all() {
		left.add(value, n)
	}
	*c = left
}
