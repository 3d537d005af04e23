// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/history/client"
)

// A copy of long-term storage can take days, and fails while the bucket is down. The recent samples
// must wait for neither, so they get a preliminary backup: before the first copy, after each
// preliminaryInterval of copying, and after a failure. The copy then continues from its checkpoints.

const preliminaryInterval = time.Hour

var errPaused = errors.New("the copy of long-term storage has paused for a preliminary backup")

// TakeSelfContained is like Take, but also copies long-term storage. It calls progressed with each
// preliminary backup that follows a period of successful copying, and has no gaps.
//
// The node exports the bucket's blocks as it serves them, with deletes applied and HA pairs
// deduplicated. The copies are therefore ordinary blocks of the backup.
func (r *Repository) TakeSelfContained(ctx context.Context, node client.Endpoint, progressed func(*Backup)) (*Backup, error) {
	if err := newNode(node, r.logger).awaitListing(ctx); err != nil {
		return nil, err
	}
	var preliminary *Backup
	for {
		b := &Backup{SelfContained: true, Copied: map[int64]string{}}
		made, copyErr := r.take(ctx, node, b, preliminary != nil)
		if copyErr == nil {
			return made, made.checkComplete()
		}
		if ctx.Err() != nil || len(b.Copied) == 0 {
			return nil, copyErr
		}
		isPaused := errors.Is(copyErr, errPaused)
		if isPaused || preliminary == nil {
			var err error
			preliminary, err = r.take(ctx, node, &Backup{Preliminary: true}, false)
			if err != nil && isPaused {
				return nil, err
			}
			if err != nil {
				return nil, errors.Join(copyErr, err)
			}
			r.logger.Info("Took a preliminary backup of the nodes, because the copy of long-term storage is not complete", "name", preliminary.Name())
		}
		if !isPaused {
			return nil, fmt.Errorf("cannot copy long-term storage, so there is only the preliminary backup %s of the nodes: %w", preliminary.Name(), copyErr)
		}
		if len(b.Blocks) > 0 && len(preliminary.Gaps) == 0 {
			progressed(preliminary)
		}
	}
}

// isFirstCopy reports whether the run copies long-term storage, and no complete backup has done so.
func (t *backupRun) isFirstCopy() bool {
	isCompleteCopy := func(base *baseBackup) bool { return len(base.Copied) > 0 && !base.isCheckpoint }
	return len(t.backup.Copied) > 0 && !slices.ContainsFunc(t.bases, isCompleteCopy)
}

// pausesAfter reports whether the run pauses once it has transferred p. It does not pause among the
// partitions of the nodes, because they keep changing, and the run might never get past them.
func (t *backupRun) pausesAfter(p client.Partition) bool {
	return t.backup.SelfContained && !isAmong(t.local, p) && time.Since(t.backup.Time) >= preliminaryInterval
}

// removePreliminary removes the preliminary backups that the finished run replaces. It must have
// released its lease.
func (t *backupRun) removePreliminary(ctx context.Context) {
	var err error
	removed := false
	for _, old := range t.existing {
		_, isHeld := t.backup.holdOn(old.Name())
		if old.Preliminary && t.backup.follows(old) && !isHeld {
			err, removed = errors.Join(err, t.discard(ctx, old)), true
		}
	}
	if removed {
		err = errors.Join(err, t.collectGarbage(ctx))
	}
	if err != nil {
		t.logger.Warn("Failed to remove a preliminary backup; the next backup tries again", "err", err)
	}
}
