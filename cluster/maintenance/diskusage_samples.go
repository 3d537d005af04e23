// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import "github.com/prometheus/prometheus/tsdb"

// Samples describes the live blocks. Times are in milliseconds.
type Samples struct {
	Blocks []tsdb.BlockMeta
	// Cutoff is the retention cutoff. Older samples are not hidden but deleted, although they take
	// space until their whole block has expired.
	Cutoff int64
	// HiddenBefore is the time before which the undo window keeps the samples of all series, or
	// math.MinInt64.
	HiddenBefore int64
	// UploadedBefore is the oldest time that is not uploaded, or math.MaxInt64 without a bucket.
	UploadedBefore int64
}

// split estimates the parts of a block that are hidden and that await upload. Samples that are both
// count as awaiting upload, because the end of the undo window does not free them.
func (s Samples) split(b tsdb.BlockMeta, bytes int64) (hidden, awaitingUpload int64) {
	uploaded := bytesBefore(b, bytes, s.UploadedBefore)
	expired := min(uploaded, bytesBefore(b, bytes, s.HiddenBefore))
	deleted := bytesBefore(b, bytes, s.Cutoff)
	return max(0, expired-deleted), bytes - uploaded
}

// bytesBefore assumes that the samples of a block are spread evenly over its time range.
func bytesBefore(b tsdb.BlockMeta, bytes, t int64) int64 {
	switch {
	case t <= b.MinTime:
		return 0
	case t >= b.MaxTime:
		return bytes
	}
	share := float64(t-b.MinTime) / float64(b.MaxTime-b.MinTime)
	return int64(share * float64(bytes))
}
