// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package table

import (
	"maps"

	"github.com/prometheus/common/model"
)

// SeriesByMetric returns the current number of series of each metric in t.
func (c *Cardinality) SeriesByMetric(t *Table) map[string]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.count(t.share())
	series := map[string]int{}
	if names := c.counts[model.MetricNameLabel]; names != nil {
		maps.Insert(series, names.all())
	}
	return series
}
