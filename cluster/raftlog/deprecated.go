// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

// WasApplied is the former name of [Stores.PreviousAppliedIndex].
//
// Deprecated: Use PreviousAppliedIndex.
func (s *Stores) WasApplied() uint64 { return s.PreviousAppliedIndex() }

// Damage is the former name of [CorruptionError].
//
// Deprecated: Use CorruptionError.
type Damage = CorruptionError

// Forgotten is the former name of [Reader.IsCompacted].
//
// Deprecated: Use IsCompacted.
func (r *Reader) Forgotten(index uint64) bool { return r.IsCompacted(index) }

// Known is the former name of [NodeState].
//
// Deprecated: Use NodeState.
type Known = NodeState
