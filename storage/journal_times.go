// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

// maxGap is the distance in milliseconds beyond which a timestamp starts a range of its own.
const maxGap = 120_000

// ChangedTimes covers timestamps with a few ranges, so that one late sample among current ones does not
// count as a change of all the time in between. The zero value is empty.
type ChangedTimes struct {
	ranges [4]ChangeRange
	n      int
}

// Add covers t.
func (s *ChangedTimes) Add(t int64) {
	for i := range s.Ranges() {
		r := &s.ranges[i]
		isNear := r.From-maxGap <= t && t <= r.To+maxGap
		if isNear || i == len(s.ranges)-1 {
			r.From, r.To = min(r.From, t), max(r.To, t)
			return
		}
	}
	s.ranges[s.n] = ChangeRange{t, t}
	s.n++
}

// Ranges returns ranges that cover all added timestamps. They may overlap.
func (s *ChangedTimes) Ranges() []ChangeRange { return s.ranges[:s.n] }
