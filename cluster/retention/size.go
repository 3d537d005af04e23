// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"log/slog"
	"sync"

	"github.com/deucaliondb/deucalion/cluster/disk/blockspace"
)

// fittedSize provides the size limit against which this node measures its blocks. The node still
// votes with the configured limit, so that nodes with equal flags do not differ. Safe for concurrent
// use.
type fittedSize struct {
	limits Limits
	volume func() blockspace.Volume
	logger *slog.Logger

	mu      sync.Mutex // Protects the fields below, which hold the latest logged result.
	limit   int64
	verdict blockspace.Verdict
}

// bytes returns the limit, or 0 if there is none. It follows reloads and resized volumes.
func (s *fittedSize) bytes() int64 {
	_, configured := s.limits()
	if configured <= 0 {
		return 0
	}
	volume := s.volume()
	limit, verdict := volume.Fit(configured)
	if !s.changed(limit, verdict) {
		return limit
	}
	logger := s.logger.With("configured_bytes", configured, "volume_bytes", volume.Size, "min_free", volume.MinFree)
	switch verdict {
	case blockspace.Fits:
	case blockspace.Lowered:
		logger.Warn("Lowered the retention size to leave space for the Raft log, snapshots and --storage.min-free; "+
			"enlarge the volume to keep more samples", "limit_bytes", limit)
	case blockspace.ExceedsVolume:
		logger.Warn("The retention size exceeds the volume, so it cannot keep the disk from filling up; " +
			"lower --storage.tsdb.retention.size, or check that the right volume is mounted")
	case blockspace.MinFreeTooHigh:
		logger.Warn("Writes may stop below the retention size, because --storage.min-free takes more than half of the volume; " +
			"lower one of them, or enlarge the volume")
	}
	return limit
}

// changed reports whether a result is worth logging. The size of some file systems varies slightly,
// hence the margin of 1%.
func (s *fittedSize) changed(limit int64, verdict blockspace.Verdict) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	difference := max(limit-s.limit, s.limit-limit)
	if verdict == s.verdict && difference <= limit/100 {
		return false
	}
	s.limit, s.verdict = limit, verdict
	return true
}
