// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package shutdown stops the components of a node in order and within a time limit, and delays the
// shutdown of a deleted pod while the quorum needs it.
package shutdown

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"
)

// Timeout bounds the steps that have a timeout, taken together. The grace periods in
// deploy/ and the delay of a deleted pod rely on it.
const Timeout = 85 * time.Second

// Stack is a stack of cleanup steps. Like deferred calls, the steps run in the reverse order of
// their registration. The zero value is ready to use. Only Run is safe for concurrent use.
type Stack struct {
	steps []func(context.Context) error
	// deadline is Timeout after the start of the first step that has a timeout. Earlier
	// steps do not count, because a deleted pod waits in one of them.
	deadline time.Time

	ran sync.Once
	err error // The result of Run.
}

// Defer registers a step without a timeout.
func (s *Stack) Defer(stop func() error) {
	s.steps = append(s.steps, func(context.Context) error { return stop() })
}

// DeferFunc registers a step that has no timeout and cannot fail.
func (s *Stack) DeferFunc(stop func()) {
	s.Defer(func() error {
		stop()
		return nil
	})
}

// DeferTimeout registers a step with a timeout. The timeout starts when the step does, so that a
// step that hangs does not use up the time of the others. It ends early at Timeout.
func (s *Stack) DeferTimeout(timeout time.Duration, stop func(context.Context) error) {
	s.steps = append(s.steps, func(ctx context.Context) error {
		if s.deadline.IsZero() {
			s.deadline = time.Now().Add(Timeout)
		}
		ctx, cancel := context.WithTimeout(ctx, min(timeout, time.Until(s.deadline)))
		defer cancel()
		return stop(ctx)
	})
}

// DeferBestEffort is like DeferTimeout for a step whose error only means that work was aborted. The
// error is logged as a warning with the message msg, and does not fail the shutdown.
func (s *Stack) DeferBestEffort(timeout time.Duration, stop func(context.Context) error, logger *slog.Logger, msg string) {
	s.DeferTimeout(timeout, func(ctx context.Context) error {
		if err := stop(ctx); err != nil {
			logger.Warn(msg, "err", err)
		}
		return nil
	})
}

// Go runs work in a new goroutine, and registers a step that cancels its context and waits for it.
func (s *Stack) Go(work func(context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { work(ctx) })
	s.DeferFunc(func() {
		cancel()
		wg.Wait()
	})
}

// Run runs all steps and returns their joined errors. Canceling ctx aborts the steps that have a
// timeout, but skips none. Further calls wait for the first, and return its result.
func (s *Stack) Run(ctx context.Context) error {
	s.ran.Do(func() {
		var errs []error
		for _, step := range slices.Backward(s.steps) {
			errs = append(errs, step(ctx))
		}
		s.err = errors.Join(errs...)
	})
	return s.err
}
