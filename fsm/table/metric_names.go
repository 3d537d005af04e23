// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package table

import "github.com/prometheus/common/model"

// HasMetric reports whether any of the metric names had series at the last call of Count.
func (c *Cardinality) HasMetric(names ...string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	counts := c.counts[model.MetricNameLabel]
	if counts == nil {
		return false
	}
	for _, name := range names {
		if i, ok := counts.values.Find(name); ok && counts.series[i] > 0 {
			return true
		}
	}
	return false
}
