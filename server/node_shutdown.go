// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"
)

// ShutdownTimeout bounds the steps that have a timeout, taken together. The grace periods in
// deploy/ and the delay of a deleted pod rely on it.
const ShutdownTimeout = 85 * time.Second

// Timeouts of the shutdown steps. Their sum may exceed ShutdownTimeout, which then shortens the
// last steps.
const (
	// remoteWriteTimeout bounds the flush to remote-write endpoints. The next leader sends the
	// rest.
	remoteWriteTimeout = 8 * time.Second
	// rulesTimeout is short because no node evaluates rules while the ruler stops. The next leader
	// catches up on the missed evaluations.
	rulesTimeout    = 3 * time.Second
	transferTimeout = 4 * time.Second
	scrapeTimeout   = 10 * time.Second
	// DrainTimeout bounds the wait for in-flight HTTP requests.
	DrainTimeout = 10 * time.Second
	// clusterTimeout leaves time for the final snapshot.
	clusterTimeout = 60 * time.Second
	// ReloadTimeout bounds the wait for a configuration reload in progress. It can be short because
	// every component that can block a reload has stopped by then.
	ReloadTimeout = 5 * time.Second
)

// Shutdown is a stack of cleanup steps. Like deferred calls, the steps run in the reverse order of
// their registration. The zero value is ready to use. Not safe for concurrent use.
type Shutdown struct {
	steps []func(context.Context) error
	// deadline is ShutdownTimeout after the start of the first step that has a timeout. Earlier
	// steps do not count, because a deleted pod waits in one of them.
	deadline time.Time
}

// Defer registers a step without a timeout.
func (s *Shutdown) Defer(stop func() error) {
	s.steps = append(s.steps, func(context.Context) error { return stop() })
}

// DeferFunc registers a step that has no timeout and cannot fail.
func (s *Shutdown) DeferFunc(stop func()) {
	s.Defer(func() error {
		stop()
		return nil
	})
}

// DeferTimeout registers a step with a timeout. The timeout starts when the step does, so that a
// step that hangs does not use up the time of the others. It ends early at ShutdownTimeout.
func (s *Shutdown) DeferTimeout(timeout time.Duration, stop func(context.Context) error) {
	s.steps = append(s.steps, func(ctx context.Context) error {
		if s.deadline.IsZero() {
			s.deadline = time.Now().Add(ShutdownTimeout)
		}
		ctx, cancel := context.WithTimeout(ctx, min(timeout, time.Until(s.deadline)))
		defer cancel()
		return stop(ctx)
	})
}

// DeferBestEffort is like DeferTimeout for a step whose error only means that work was aborted. The
// error is logged as a warning with the message msg, and does not fail the shutdown.
func (s *Shutdown) DeferBestEffort(timeout time.Duration, stop func(context.Context) error, logger *slog.Logger, msg string) {
	s.DeferTimeout(timeout, func(ctx context.Context) error {
		if err := stop(ctx); err != nil {
			logger.Warn(msg, "err", err)
		}
		return nil
	})
}

// Go runs work in a new goroutine, and registers a step that cancels its context and waits for it.
func (s *Shutdown) Go(work func(context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { work(ctx) })
	s.DeferFunc(func() {
		cancel()
		wg.Wait()
	})
}

// Run runs all steps and returns their joined errors. Canceling ctx aborts the steps that have a
// timeout, but skips none.
func (s *Shutdown) Run(ctx context.Context) error {
	var errs []error
	for _, step := range slices.Backward(s.steps) {
		errs = append(errs, step(ctx))
	}
	return errors.Join(errs...)
}
