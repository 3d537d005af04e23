// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage/mem"
)

// IndexBytes returns the memory held by the series and postings of the active memtable. It excludes
// samples and label sets. It drops to zero on a freeze, and grows back as the series receive their
// next samples. It takes no locks.
func (s *Store) IndexBytes() int64 { return s.activeTable.Load().IndexBytes() }

// LabelBytes returns the size of the label sets that the active memtable shares with the caller of
// Append. It takes no locks.
func (s *Store) LabelBytes() int64 { return s.activeTable.Load().LabelBytes() }

// SeriesBytes estimates how much Store.IndexBytes grows when a new series is appended to.
func SeriesBytes(ls labels.Labels) int64 { return mem.SeriesBytes(ls) }
