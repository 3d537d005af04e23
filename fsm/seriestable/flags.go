// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

// Series.flags holds, from the lowest bit: whether the series was dropped, the verdict of the deny
// rules, and the low bits of the generation of those rules. They share a word because a larger Series
// would move to the allocator's next size class.
const (
	droppedFlag     = 1
	verdictShift    = 1
	maxVerdict      = 1<<8 - 1
	generationShift = 9
)

// Dropped reports whether the series was removed from the table, which invalidates its ID.
func (s *Series) Dropped() bool { return s.flags.Load()&droppedFlag != 0 }

// DenyVerdict returns the verdict of SetDenyVerdict, and whether it is for this generation.
func (s *Series) DenyVerdict(generation uint32) (verdict int, ok bool) {
	flags := s.flags.Load()
	stored := flags >> generationShift
	return int(flags >> verdictShift & maxVerdict), stored != 0 && stored<<generationShift == generation<<generationShift
}

// SetDenyVerdict caches the verdict of a generation of deny rules, if it fits. The cache is local to
// this node. Safe for concurrent use.
func (s *Series) SetDenyVerdict(generation uint32, verdict int) {
	if verdict <= maxVerdict {
		old := s.flags.Load()
		s.flags.CompareAndSwap(old, generation<<generationShift|uint32(verdict)<<verdictShift|old&droppedFlag)
	}
}
