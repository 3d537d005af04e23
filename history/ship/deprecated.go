// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ship

import (
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/cold"
	"github.com/prometheus/prometheus/storage"
)

// Verdict is the former name of [VerifyResult].
//
// Deprecated: Use VerifyResult.
type Verdict = VerifyResult

// Old is the former name of [Backfiller].
//
// Deprecated: Use Backfiller.
type Old = Backfiller

// Until is the former name of [UploadPosition].
//
// Deprecated: Use UploadPosition.
func Until(f *fsm.FSM) int64 { return UploadPosition(f) }

// NotUploaded is the former name of [OldestNotUploaded].
//
// Deprecated: Use OldestNotUploaded.
func NotUploaded(f *fsm.FSM, configured bool) int64 { return OldestNotUploaded(f, configured) }

// NewSamples is the former name of [NewQueryable].
//
// Deprecated: Use NewQueryable.
func NewSamples(f *fsm.FSM, local storage.SampleAndChunkQueryable, store *cold.Store, exact bool) *cold.Samples {
	return NewQueryable(f, local, store, exact)
}
