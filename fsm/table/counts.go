// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package table

import (
	"iter"

	"github.com/deucaliondb/deucalion/internal/util/dict"
)

// valueCounts has the number of series for each value of a label.
type valueCounts struct {
	values dict.Dict
	series []int32 // by the number of the value
	used   int     // values that have series
	last   int     // the value that was counted last: series that came one after the other have most in common
	bytes  int
}

func (c *valueCounts) add(value string, n int) {
	if len(c.series) == 0 || c.values.Texts()[c.last] != value {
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

// all gives the values that have series, and how many.
func (c *valueCounts) all() iter.Seq2[string, int] {
	return func(yield func(string, int) bool) {
		for i, value := range c.values.Texts() {
			if n := c.series[i]; n > 0 && !yield(value, int(n)) {
				return
			}
		}
	}
}

// tidy forgets the values without series, once they are many. Each keeps all labels of a former series in memory.
func (c *valueCounts) tidy() {
	if len(c.series)-c.used <= c.used/8 {
		return
	}
	left := valueCounts{bytes: c.bytes}
	for value, n := range c.all() {
		left.add(value, n)
	}
	*c = left
}
