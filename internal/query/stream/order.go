// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package stream

import (
	"math"

	"github.com/prometheus/prometheus/model/labels"
)

// UnstableOrder is the Result.Order of an evaluation whose groups may have another order in a part
// of its range.
const UnstableOrder = math.MaxUint64

// startGroup records that the series ls is the first of a group, which decides the position of that
// group. The series is the first in every part of the range only if its columns have no gaps.
func (e *evaluator) startGroup(g *grid, ls labels.Labels, columns ...*column) {
	if !e.TrackOrder || e.order == UnstableOrder {
		return
	}
	const multiplier = 0x9e3779b97f4a7c15
	e.order = (e.order + ls.Hash()) * multiplier
	for _, c := range columns {
		dense := len(c.values) == g.steps
		for i := 0; dense && i < g.steps; i++ {
			dense = c.hasPoint(i)
		}
		if !dense {
			e.order = UnstableOrder
		}
	}
}
