// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package diskbudget

// makeSpace deletes optional data if a reservation fits only without it. If that has shortened the
// Raft log, makeSpace returns the resulting free space, and otherwise 0. A measurement may not show
// that space yet, because XFS, btrfs and ZFS free deleted files in the background.
func (b *Budget) makeSpace(bytes int64, limit func(space) int64) (expectedFree int64) {
	s := b.measure()
	if bytes <= limit(s) {
		return 0
	}
	cached, log := b.cacheBytes(), b.optionalLogBytes()
	if s.missing(bytes, limit) > cached+log {
		return 0
	}
	if cached > 0 {
		b.cache.Load().Clear()
		s = b.measure()
	}
	missing := s.missing(bytes, limit)
	if missing <= 0 || missing > log {
		return 0
	}
	return s.free + b.config.Load().TrimLog(missing)
}

// missing returns the space that must be freed for a reservation to fit.
func (s space) missing(bytes int64, limit func(space) int64) (total int64) {
	// A low disk keeps a share of its free space, so not all that is freed becomes available.
	for bytes > limit(s) {
		step := bytes - limit(s)
		s.free, total = s.free+step, total+step
	}
	return total
}

func (b *Budget) optionalLogBytes() int64 {
	if b == nil || b.config.Load().OptionalLog == nil {
		return 0
	}
	return b.config.Load().OptionalLog()
}
