// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// DiskBudget returns the budget of the disk that holds the store.
func (s *storeState) DiskBudget() *diskbudget.Budget { return s.disk }

// flushBytes estimates the disk space that the next flush or Raft snapshot needs for the memtables.
func (s *storeState) flushBytes() int64 { return max(0, s.ledger.total()) }

// withSpace runs write with a reservation for the bytes that it adds to dir.
func (s *storeState) withSpace(kind diskbudget.Kind, bytes int64, dir string, write func() error) error {
	space, err := s.disk.Reserve(kind, bytes)
	if err != nil {
		return err
	}
	defer space.Release()
	space.Track(dir)
	return write()
}
