// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"syscall"
	"time"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/fileutil"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// stallLimit ends a command that makes no progress, so that the next scheduled one can run. It is
	// also the longest outage that a restore waits for. It is longer than progress.StallTimeout,
	// because a proxy may buffer the reports of an export or an import.
	stallLimit = time.Hour
	// outagePause is the time between two probes during an outage.
	outagePause = 5 * time.Second
	// maxAttempts is how often a unit is tried before it is skipped.
	maxAttempts = 3
	// maxSkipsInARow is the number of failed units after which the cause is unlikely to be in the units.
	maxSkipsInARow = 20
)

var errClusterChanged = errors.New("run the backup again")

// watch removes the temporary files of killed commands, and runs a command until it stalls.
func (r *Repository) watch(ctx context.Context, command func(context.Context) error) error {
	if err := fileutil.SweepWorkDirs(r.tempDir); err != nil {
		r.logger.Warn("Failed to remove the temporary files of an earlier command", "err", err)
	}
	ctx, cancel := progress.Watch(ctx, stallLimit)
	defer cancel()
	err := command(ctx)
	stall, stalled := errors.AsType[*progress.StallError](ctx.Err())
	if err != nil && stalled {
		return fmt.Errorf("%w; the next run continues the work: %w", stall, err)
	}
	if err != nil && errors.Is(ctx.Err(), context.Canceled) {
		return fmt.Errorf("interrupted; the next run continues the work: %w", ctx.Err())
	}
	return err
}

// untracked returns a context for polls and renewals, whose requests are no progress of the command.
func untracked(ctx context.Context) context.Context { return progress.With(ctx, nil) }

// unitRunner runs the units of a backup or a restore, so that one that keeps failing does not block
// the others.
type unitRunner struct {
	repo *Repository
	node *node
	// waitsForOutages is false for a backup, because another machine may be able to continue it.
	waitsForOutages bool
	logger          *slog.Logger

	skipped     []error
	skipsInARow int
}

// run calls work until it succeeds or has used up its attempts, and reports whether it has
// succeeded. An error means that the command must end.
func (u *unitRunner) run(ctx context.Context, mint, maxt int64, work func() error) (done bool, _ error) {
	for attempt := 1; ; attempt++ {
		err := work()
		if err == nil {
			return true, nil
		}
		err = fmt.Errorf("samples from %s to %s: %w", timeutil.FormatMillis(mint), timeutil.FormatMillis(maxt), err)
		if ctx.Err() != nil || affectsAllUnits(err) || !u.awaitServices(ctx) {
			return false, err
		}
		if attempt < maxAttempts {
			u.logger.Warn("A time range failed, will retry", "err", err)
			continue
		}
		u.skipsInARow++
		if u.skipsInARow == maxSkipsInARow {
			return false, fmt.Errorf("giving up after %d failures in a row: %w", u.skipsInARow, err)
		}
		u.logger.Error("Skipping a time range that keeps failing", "err", err)
		u.skipped = append(u.skipped, err)
		return false, nil
	}
}

// finishUnit records that all steps of a unit have succeeded.
func (u *unitRunner) finishUnit() { u.skipsInARow = 0 }

func affectsAllUnits(err error) bool {
	status, ok := errors.AsType[*client.StatusError](err)
	if ok && (status.Code == http.StatusUnauthorized || status.Code == http.StatusForbidden) {
		return true
	}
	if ok && strings.Contains(status.Message, imports.ErrSizeLimit.Error()) {
		return true
	}
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, errClusterChanged) || errors.Is(err, errWrongCluster)
}

// awaitServices reports whether the cluster and the repository respond.
func (u *unitRunner) awaitServices(ctx context.Context) bool {
	ctx = untracked(ctx)
	for first := true; ; first = false {
		_, err := u.node.readState(ctx, client.Partition{})
		if err == nil {
			_, err = listNames(ctx, u.repo.objects, manifestSuffix)
		}
		if err == nil || !u.waitsForOutages || affectsAllUnits(err) {
			return err == nil
		}
		if first {
			u.logger.Warn("Waiting for the cluster and the object storage to respond", "at_most", stallLimit, "err", err)
		}
		if !timeutil.Sleep(ctx, outagePause) {
			return false
		}
	}
}

// err returns the failures of the skipped units, or nil.
func (u *unitRunner) err() error {
	if len(u.skipped) == 0 {
		return nil
	}
	return fmt.Errorf("skipped the time ranges that kept failing; correct the causes and repeat the command, which keeps the finished work:\n%w",
		errors.Join(u.skipped...))
}
