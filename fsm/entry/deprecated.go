// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

// Plain is the former name of [Append.OnlyKnownFloats].
//
// Deprecated: Use OnlyKnownFloats.
func (e *Append) Plain() bool { return e.OnlyKnownFloats() }

// KindCommonSnapshot is the former name of [KindCompatibleSnapshot].
//
// Deprecated: Use KindCompatibleSnapshot.
const KindCommonSnapshot = KindCompatibleSnapshot

// LevelPairs is the former name of [LevelHADedup].
//
// Deprecated: Use LevelHADedup.
const LevelPairs = LevelHADedup

// LevelStarts is the former name of [LevelStartTimestamps].
//
// Deprecated: Use LevelStartTimestamps.
const LevelStarts = LevelStartTimestamps

// TakenOff is the former name of [Settings.ReplicaLabelNames].
//
// Deprecated: Use ReplicaLabelNames.
func (s Settings) TakenOff() []string { return s.ReplicaLabelNames() }

// Slot is the former name of [ScrapeSlot].
//
// Deprecated: Use ScrapeSlot.
type Slot = ScrapeSlot

// Claim is the former name of [WriteOptions].
//
// Deprecated: Use WriteOptions.
type Claim = WriteOptions
