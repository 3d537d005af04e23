// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	ballastFile = "ballast"
	// The ballast takes maxBallastBytes, but at most 1/ballastDivisor of the file system.
	maxBallastBytes = 4 << 20
	ballastDivisor  = 256
	// ballastRetryInterval also leaves a node the time to record its first term.
	ballastRetryInterval = 10 * time.Second
)

// releaseBallast empties the file of keepBallast if the disk is full. A start creates directories and
// records a term, which XFS and copy-on-write file systems refuse without free space.
func releaseBallast(env environment) {
	free, _, err := env.diskSpace(env.dir)
	if err != nil || free >= maxBallastBytes {
		return
	}
	path := filepath.Join(env.dir, ballastFile)
	// XFS frees a deleted file in the background, but a truncated one at once.
	if err = os.Truncate(path, 0); err == nil {
		env.logger.Warn("The disk is full; released the space that was set aside for starting", "file", path)
		err = durable.SyncFile(path)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		env.logger.Warn("Failed to release the space that was set aside for starting", "err", err)
	}
}

// keepBallast sets disk space aside for the next start, in the background.
func keepBallast(env environment) {
	env.shutdown.Go(func(ctx context.Context) {
		if free, _, _ := env.diskSpace(env.dir); free < 2*maxBallastBytes {
			timeutil.Sleep(ctx, ballastRetryInterval)
		}
		for ; ctx.Err() == nil; timeutil.Sleep(ctx, ballastRetryInterval) {
			err := growBallast(env)
			if durable.IsNoSpace(err) {
				continue // The node reports its full disk anyway.
			}
			if err != nil {
				env.logger.Warn("Failed to set disk space aside; this node may not start on a full disk", "err", err)
			}
			return
		}
	})
}

func growBallast(env environment) error {
	_, total, err := env.diskSpace(env.dir)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(env.dir, ballastFile), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	piece := make([]byte, 64<<10) // Small, so that the file keeps as much as fits.
	missing := min(maxBallastBytes, total/ballastDivisor) - durable.Size(f.Name())
	for ; missing > 0 && err == nil; missing -= int64(len(piece)) {
		_, err = f.Write(piece)
	}
	return errors.Join(err, f.Close())
}
