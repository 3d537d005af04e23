// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

// Mode chooses the queues that a proposed entry passes through. It is not part of the entry. The zero
// value is for an ordinary write.
type Mode struct {
	// Urgent entries overtake a backlog of external writes. It is for callers that write many entries
	// sequentially.
	Urgent bool
	// OnBeat commits the entry together with the scrapes of the beat of Schedule.
	OnBeat   bool
	Schedule Schedule
	// Writer, if its Among is set, commits the entry together with the results of other rule groups.
	Writer Writer
}

// OnBeat returns the mode that commits an entry on the beat of s.
func OnBeat(s Schedule) Mode { return Mode{OnBeat: true, Schedule: s} }
