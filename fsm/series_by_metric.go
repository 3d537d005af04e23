// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

// SeriesByMetric returns the number of series of each metric in the series table.
func (f *FSM) SeriesByMetric() map[string]int { return f.cardinality.SeriesByMetric(f.table.Load()) }
