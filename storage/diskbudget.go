// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import "github.com/deucaliondb/deucalion/internal/diskbudget"

// DiskBudget returns the budget of the disk that holds the store.
func (s *storeState) DiskBudget() *diskbudget.Budget { return s.disk }

// flushBytes estimates the disk space that the memtables will need. Each can be on the disk twice:
// as a file in a Raft snapshot, and as a block.
func (s *storeState) flushBytes() int64 { return 2 * max(0, s.ledger.total()) }
