// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"math"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
)

// UploadPosition returns the upload position: the end of the last uploaded time range in Unix
// milliseconds, or 0 before the first upload.
func UploadPosition(f *fsm.FSM) int64 {
	// An undecodable position counts as 0, so that no range is considered uploaded.
	until, _, _ := kv.UploadPosition.Get(f)
	return until
}

// OldestNotUploaded returns a function that returns the oldest time whose local samples are not
// recorded as uploaded, or math.MaxInt64 if the cluster has no bucket. The function decodes the
// catalog only after a change.
func OldestNotUploaded(f *fsm.FSM) func() int64 {
	reader := bucket.NewCatalogReader(f)
	return func() int64 { return oldestNotUploaded(f, reader) }
}

func oldestNotUploaded(f *fsm.FSM, reader *bucket.CatalogReader) int64 {
	if !f.Settings().Bucket {
		return math.MaxInt64
	}
	c, err := reader.Get()
	if err != nil || c.Created == 0 { // An earlier version may have skipped ranges.
		return math.MinInt64
	}
	oldest := min(UploadPosition(f), c.OldestNotUploaded())
	for _, b := range c.Blocks {
		// A repair in several uploads only replaces the block if the nodes have kept its whole range.
		repairable := !b.Readable() && b.Mirror && b.MinTime >= c.Kept
		if repairable && c.Dirty.Overlaps(rangeOf(b)) {
			oldest = min(oldest, b.MinTime)
		}
	}
	return oldest
}
