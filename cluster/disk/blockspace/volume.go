// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package blockspace computes how much space a node's blocks may take before writes stop.
//
// The size limit drops visible samples, so it depends only on the largest size of the volume.
// Otherwise another program's files would delete history. Free space only decides when the samples
// that a majority has already expired are removed, and how much log is kept for remote_write.
//
// Volume.Fit reserves space for --storage.min-free, the Raft log (208 MiB with default flags),
// snapshots and new blocks. The backlog of remote_write gets no space of its own: when space runs
// short, each node drops its oldest part, so that writes continue.
//
// Package cluster/retention enforces the limit, and Monitor stops the writes.
package blockspace

const (
	// ext4 counts the 5% that it reserves for root as part of the volume.
	fileSystemDivisor = 20
	// The working space holds memtable files, new blocks, and the replaced blocks that Raft snapshots
	// still link to. It has no upper limit, because the export of a partition grows with the data.
	workingDivisor = 16
	// floorDivisor bounds the lowered limit on a volume that barely holds the Raft log.
	floorDivisor = 8
)

// Volume describes the file system of a data directory. All sizes are in bytes.
type Volume struct {
	Size    int64 // 0 if it cannot be measured.
	MinFree int64 // --storage.min-free.
	Log     int64 // The size up to which the Raft log normally grows.
}

// Verdict says how a size limit relates to a volume.
type Verdict int

// The results of Volume.Fit.
const (
	// Fits means that the limit acts before writes stop, or that there is none.
	Fits Verdict = iota
	// Lowered means that the limit left too little space for other files.
	Lowered
	// ExceedsVolume means that the limit can never act. It is not lowered, because it is either meant
	// to keep everything, or meant for a volume that is not mounted.
	ExceedsVolume
	// MinFreeTooHigh means that --storage.min-free takes most of the volume. That is probably a typo,
	// so the limit is not lowered.
	MinFreeTooHigh
)

// Fit returns the size limit to enforce in place of a configured one. 0 means no limit.
func (v Volume) Fit(limit int64) (int64, Verdict) {
	working := v.Size / workingDivisor
	reserve := resumeAt(v.MinFree) + v.Log + working + v.Size/fileSystemDivisor
	usable := max(v.Size-reserve, v.Size/floorDivisor)
	switch {
	case v.Size <= 0, limit <= usable:
		return limit, Fits
	case limit > v.Size:
		return limit, ExceedsVolume
	case v.MinFree > v.Size/2:
		return limit, MinFreeTooHigh
	}
	return usable, Lowered
}

// Caps reports whether the volume keeps a result of Fit from being any higher.
func (v Volume) Caps(limit int64) bool {
	_, verdict := v.Fit(limit + 1)
	return limit > 0 && verdict == Lowered
}

// Holds reports whether blocks of that size leave the space that Fit reserves, give or take the usual
// variation of a volume's size.
func (v Volume) Holds(bytes int64) bool {
	_, verdict := v.Fit(bytes - bytes/growthDivisor)
	return verdict == Fits
}

// Share converts a percentage of the volume to bytes.
func (v Volume) Share(percentage float64) int64 { return int64(float64(v.Size) * percentage / 100) }

// resumeAt returns the free space at which a low disk accepts writes again.
func resumeAt(minFree int64) int64 { return minFree + minFree/10 }
