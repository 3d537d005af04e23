// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	retryInterval = 5 * time.Second
	// maxAttempts is how often a source may fail before the migration moves on to the next one.
	maxAttempts = 3
	// postponeFor is the pause between the last postponed source and the next attempt at all of them.
	postponeFor = 5 * time.Minute
)

// errPostponed means that a source keeps failing, although nothing is known to be wrong with it.
var errPostponed = errors.New("skipped for now after repeated failures")

// retry calls try until it succeeds, its error wraps imports.ErrRejected, or ctx is done.
func (mg *Migrator) retry(ctx context.Context, name string, try func() error) error {
	defer mg.failing.Store(false)
	for failures := 0; ; {
		err := try()
		switch {
		case err == nil, errors.Is(err, imports.ErrRejected), errors.Is(err, errPostponed):
			return err
		case ctx.Err() != nil:
			return ctx.Err()
		case !errors.Is(err, imports.ErrBusy):
			failures++
			mg.failing.Store(failures >= maxAttempts)
			mg.failures.Inc()
			mg.logger.Warn("Migration step failed; will retry", "what", name, "err", err, "wait", retryInterval)
		}
		timeutil.Sleep(ctx, retryInterval)
	}
}

// retrySource is like retry, but gives up with errPostponed, so that one source cannot hold up the
// older ones. It keeps waiting for a cause that would stop those too.
func (mg *Migrator) retrySource(ctx context.Context, name string, try func() error) error {
	attempts := 0
	return mg.retry(ctx, name, func() error {
		err := try()
		if err == nil || errors.Is(err, imports.ErrRejected) || stopsAllSources(err) || mg.opts.Cluster.Ready() != nil {
			return err
		}
		attempts++
		if attempts < maxAttempts {
			return err
		}
		return fmt.Errorf("%w: %w", errPostponed, err)
	})
}

func stopsAllSources(err error) bool {
	diskFull := errors.Is(err, cluster.ErrDiskFull) || errors.Is(err, syscall.ENOSPC)
	return diskFull || errors.Is(err, imports.ErrBusy)
}

// resumePostponed makes the postponed sources pending again once their pause is over.
func (mg *Migrator) resumePostponed() {
	if time.Since(mg.postponedAt) < postponeFor {
		return
	}
	for name, s := range mg.skipped {
		if s == postponed {
			mg.skipped[name] = resumed
		}
	}
}

// skip says what happens to a source after a failure.
type skip int

const (
	abandoned skip = iota + 1 // It is not retried until it changes or the node restarts.
	postponed                 // It is retried after postponeFor.
	resumed                   // It was postponed, and is pending again.
)

// recordAttempt records the result of migrating a source, and reports a failure.
func (mg *Migrator) recordAttempt(name string, err error) {
	mg.failed[name] = err != nil
	switch {
	case errors.Is(err, errPostponed):
		mg.skipped[name], mg.postponedAt = postponed, time.Now()
	case errors.Is(err, imports.ErrRejected):
		mg.skipped[name] = abandoned
	default:
		delete(mg.skipped, name)
	}
	if err != nil {
		mg.reportFailure(fmt.Errorf("%s: %w", name, err))
	}
}
