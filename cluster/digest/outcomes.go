// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package digest

import (
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// findings tracks the parts whose latest comparison found a mismatch or an error. It is not safe
// for concurrent use.
type findings struct {
	tables bool
	ranges []entry.TimeRange
}

// maxFindings limits the number of tracked ranges. One is enough to trigger the alert.
const maxFindings = 64

// add updates the findings from a report. A range that is now equal clears the findings that it
// contains. An incomplete comparison clears nothing.
func (f *findings) add(r *Report) {
	worst := r.resultIfEqual()
	for part := -1; part < len(r.Ranges); part++ {
		bad := len(r.minority(part)) > 0 || worst == Failed
		if !bad && worst == Incomplete {
			continue
		}
		if part < 0 {
			f.tables = bad
			continue
		}
		x := r.Ranges[part]
		f.ranges = slices.DeleteFunc(f.ranges, x.Contains)
		if bad && len(f.ranges) < maxFindings {
			f.ranges = append(f.ranges, x)
		}
	}
}

// expire forgets the ranges that retention has deleted.
func (f *findings) expire(cutoff int64) {
	f.ranges = slices.DeleteFunc(f.ranges, func(x entry.TimeRange) bool { return x.Maxt < cutoff })
}

func (f *findings) any() bool { return f.tables || len(f.ranges) > 0 }

// Status is the result of the latest comparison that a node has received since it started.
type Status struct {
	Index  uint64    `json:"index"`
	Time   time.Time `json:"time"`
	Result string    `json:"result"`
	// This node's data differs from the majority's or is unreadable.
	Differing bool `json:"differing"`
}

// outcomes holds the comparison results that this node has received. It is not persisted, because
// the next comparison finds a problem again. Safe for concurrent use.
type outcomes struct {
	mu     sync.Mutex // Protects the fields below.
	last   *Status
	seen   time.Time         // When the latest scheduled report arrived.
	ranges []entry.TimeRange // Time ranges of that report.
	found  findings
}

// add records a report. It returns true if the report is the latest one and shows that node self
// differs or cannot read its data.
func (o *outcomes) add(r *Report, self string) (differing bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.found.add(r)
	if r.Scheduled {
		o.seen, o.ranges = time.Now(), r.Ranges
	}
	if o.last != nil && r.Index <= o.last.Index {
		return false
	}
	s := &Status{Index: r.Index, Time: r.Time, Result: r.Result}
	for _, d := range r.Nodes {
		if d.ID == self {
			s.Differing = d.Differs || d.failed()
		}
	}
	o.last = s
	return s.Differing
}

func (o *outcomes) status() *Status {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.last
}

// scheduled returns the arrival time and the ranges of the latest scheduled report.
func (o *outcomes) scheduled() (time.Time, []entry.TimeRange) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.seen, o.ranges
}

// hasFindings reports whether the latest comparison of any part of the data found a problem. Ranges
// below the retention cutoff are ignored.
func (o *outcomes) hasFindings(cutoff int64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.found.expire(cutoff)
	return o.found.any()
}
