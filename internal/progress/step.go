// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package progress

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
)

// Unit is the plural noun for what a step counts, such as "blocks".
type Unit string

const (
	// Bytes are shown in KiB, MiB and so on.
	Bytes Unit = "bytes"
	// Percent is for amounts that mean nothing to a user. Only their share of the total is shown.
	Percent Unit = ""
)

// minEstimateTime is how long a step must have run before its rate predicts anything.
const minEstimateTime = 2 * time.Second

// Status describes how far an operation is. Nodes send it to each other and to clients.
type Status struct {
	// Step is empty if the operation has not named what it is doing.
	Step string `json:"step,omitempty"`
	Done int64  `json:"done,omitempty"`
	// Total is 0 if it is unknown.
	Total int64 `json:"total,omitempty"`
	Unit  Unit  `json:"unit,omitempty"`
	// Left is the estimated time to the end of the step, or 0 if it is unknown.
	Left time.Duration `json:"left_ns,omitempty"`
	// Ticks changes whenever the operation makes progress.
	Ticks uint64 `json:"ticks"`
}

// String returns a text such as "Uploading: 25% of 4.0 GiB, about 3m10s left".
func (s Status) String() string {
	text := s.Step
	switch {
	case s.Total > 0 && s.Unit == Percent:
		text += fmt.Sprintf(": %d%%", s.percent())
	case s.Total > 0 && s.Unit == Bytes:
		text += fmt.Sprintf(": %d%% of %s", s.percent(), humanize.IBytes(uint64(s.Total)))
	case s.Total > 0:
		text += fmt.Sprintf(": %d of %d %s", s.Done, s.Total, s.Unit)
	case s.Done > 0 && s.Unit == Bytes:
		text += ": " + humanize.IBytes(uint64(s.Done))
	case s.Done > 0 && s.Unit != Percent:
		text += fmt.Sprintf(": %d %s", s.Done, s.Unit)
	}
	if s.Left >= time.Second {
		text += fmt.Sprintf(", about %s left", s.Left.Round(time.Second))
	}
	return text
}

func (s Status) percent() int { return min(100, int(100*float64(s.Done)/float64(s.Total))) }

// Step is a part of an operation that a user is told about. Safe for concurrent use.
type Step struct {
	tracker *Tracker
	name    string
	started time.Time
	// source is set by Follow. It had sourceTicks at the start.
	source      *Tracker
	sourceTicks uint64

	mu       sync.Mutex
	status   Status
	skipped  int64
	mirrored bool
}

// Begin starts a step. Its name is a capitalized phrase such as "Verifying blocks", and total is 0
// if it is unknown. While an earlier step of the same operation runs, the user sees that one. The
// caller must call End.
func Begin(ctx context.Context, name string, total int64, unit Unit) *Step {
	return begin(&Step{tracker: From(ctx), name: name, started: time.Now(), status: Status{Step: name, Total: total, Unit: unit}})
}

// Follow makes the ticks and the steps of source count for the operation of ctx, until end is called.
// It is for an operation that waits for work in the background.
func Follow(ctx context.Context, source *Tracker) (end func()) {
	s := begin(&Step{tracker: From(ctx), source: source, sourceTicks: source.Status().Ticks})
	return func() {
		if s.current(nil).Ticks > 0 {
			s.tracker.Tick()
		}
		s.End()
	}
}

func begin(s *Step) *Step {
	for t := s.tracker; t != nil; t = t.parent {
		t.mu.Lock()
		t.steps = append(t.steps, s)
		t.mu.Unlock()
	}
	return s
}

// End ends the step. It may be called more than once.
func (s *Step) End() {
	for t := s.tracker; t != nil; t = t.parent {
		t.mu.Lock()
		t.steps = slices.DeleteFunc(t.steps, func(other *Step) bool { return other == s })
		t.mu.Unlock()
	}
}

// Add records n finished units, and ticks.
func (s *Step) Add(n int64) {
	s.mu.Lock()
	s.status.Done += n
	s.mu.Unlock()
	s.tracker.Tick()
}

// Skip is like Add, for units that needed no work, such as those that an earlier run has finished.
// They do not count towards the rate from which the time left is estimated.
func (s *Step) Skip(n int64) {
	s.mu.Lock()
	s.skipped += n
	s.mu.Unlock()
	s.Add(n)
}

// Mirror makes the step show the status of work that runs elsewhere, such as on another node. It
// ticks if that work has made progress since the previous call.
func (s *Step) Mirror(remote Status) {
	s.mu.Lock()
	advanced := remote.Ticks != s.status.Ticks
	if remote.Step == "" {
		remote.Step = s.name
	}
	s.status, s.mirrored = remote, true
	s.mu.Unlock()
	if advanced {
		s.tracker.Tick()
	}
}

// current returns the status of s. Its Ticks are only those that the tracker of s has not counted.
func (s *Step) current(followers []*Tracker) Status {
	if s.source != nil {
		status := s.source.status(followers)
		status.Ticks -= min(status.Ticks, s.sourceTicks)
		return status
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	status, elapsed := s.status, time.Since(s.started)
	status.Ticks = 0
	worked := status.Done - s.skipped
	hasRate := worked > 0 && elapsed >= minEstimateTime
	if hasRate && !s.mirrored && status.Total > status.Done {
		status.Left = time.Duration(float64(elapsed) * float64(status.Total-status.Done) / float64(worked))
	}
	return status
}
