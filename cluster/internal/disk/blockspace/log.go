// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockspace

import "math"

// Log is a measurement of a node's Raft log.
type Log struct {
	Entries uint64
	// Covered is the number of entries that all retained snapshots cover, and that may be truncated.
	Covered uint64
	// Bytes is the size on disk, and Normal is Volume.Log.
	Bytes, Normal int64
	Segment       int64
}

// Excess returns the bytes that the log can give up. They are usually the backlog of a remote_write
// endpoint, for which the size limit leaves no space.
func (l Log) Excess() int64 {
	if l.Entries == 0 {
		return 0
	}
	coveredBytes := int64(float64(l.Bytes) * float64(l.Covered) / float64(l.Entries))
	return max(0, min(l.Bytes-l.Normal, coveredBytes))
}

// EntriesToFree returns how many of the oldest entries to truncate in order to free missing bytes.
func (l Log) EntriesToFree(missing int64) uint64 {
	bytes := min(missing, l.Excess())
	if bytes <= 0 {
		return 0
	}
	bytes = max(bytes, l.Segment) // Only whole segments are freed.
	share := float64(bytes) / float64(l.Bytes)
	return min(uint64(math.Ceil(share*float64(l.Entries))), l.Covered)
}
