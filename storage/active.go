// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

// IndexBytes returns the memory held by the series and postings of the active memtable. It excludes
// samples and label sets. It drops to zero on a freeze, and grows back as the series receive their
// next samples. It takes no locks.
func (s *Store) IndexBytes() int64 { return s.activeTable.Load().IndexBytes() }

// ActiveMinTime returns the oldest timestamp in the active memtable, or math.MaxInt64 if it is empty.
// Safe for concurrent use.
func (s *Store) ActiveMinTime() int64 {
	mint, _ := s.activeTable.Load().Bounds()
	return mint
}
