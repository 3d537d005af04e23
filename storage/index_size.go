// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

// IndexBytes returns the memory held by the series and postings of the active memtable. It excludes
// samples and label sets. It drops to zero on a freeze, and grows back as the series receive their
// next samples. It takes no locks.
func (s *Store) IndexBytes() int64 { return s.activeTable.Load().IndexBytes() }
