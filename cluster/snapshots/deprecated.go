// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshots

// Poke is the former name of [Fetcher.Wake].
//
// Deprecated: Use Wake.
func (c *Fetcher) Poke() { c.Wake() }

// OtherLog is the former name of [Store.LogDiverged].
//
// Deprecated: Use LogDiverged.
func (s *Store) OtherLog() bool { return s.LogDiverged() }

// Damaged is the former name of [Store.CorruptIndex].
//
// Deprecated: Use CorruptIndex.
func (s *Store) Damaged() uint64 { return s.CorruptIndex() }
