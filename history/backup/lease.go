// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v7"
	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// Leases keep a prune from removing the blocks of a running backup, without conditional writes:
//
//   - A backup adds a block to its lease, waits until no prune holds a lease, and then uses it.
//   - A prune takes its lease, reads the leases of backups, then the manifests, and then deletes.
//
// Each side writes before it reads, so at least one sees the other. A backup writes its manifest
// before it releases its lease, so the prune finds each block in one of the two.
//
// Each change of a lease costs a listing. So a backup leases its new blocks only before its final
// check. Until then, its checkpoints keep them (unfinished.go).
const (
	runningSuffix = ".running"
	pruningSuffix = ".pruning"

	// leaseTTL is how long the lease of a killed process remains valid.
	leaseTTL     = 5 * time.Minute
	leaseRenewal = 30 * time.Second
	// maxPrunePause limits the time between two looks at a running prune.
	maxPrunePause = 15 * time.Second
)

// lease is an object in the repository that lists blocks. It is rewritten periodically until it is
// released.
type lease struct {
	repo   *Repository
	object string
	cancel context.CancelFunc
	done   chan struct{}

	mu      sync.Mutex // Guards the fields below, and serializes writes of the object.
	blocks  []ulid.ULID
	renewed time.Time
	lapsed  bool
}

// acquire creates a lease, and renews it in the background until it is released.
func (r *Repository) acquire(ctx context.Context, object string) (*lease, error) {
	l := &lease{repo: r, object: object, done: make(chan struct{})}
	if err := l.renew(ctx); err != nil {
		return nil, err
	}
	ctx, l.cancel = context.WithCancel(ctx)
	go func() {
		defer close(l.done)
		for timeutil.Sleep(ctx, leaseRenewal) {
			if err := l.renew(ctx); err != nil && ctx.Err() == nil {
				r.logger.Warn("Failed to renew lease, will retry", "err", err)
			}
		}
	}()
	return l, nil
}

// renew adds blocks to the lease and rewrites its object.
func (l *lease) renew(ctx context.Context, blocks ...ulid.ULID) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	ctx, cancel := context.WithTimeout(untracked(ctx), leaseTTL/4)
	defer cancel()
	l.blocks = append(l.blocks, blocks...)
	slices.SortFunc(l.blocks, ulid.ULID.Compare)
	l.blocks = slices.Compact(l.blocks)
	// Use the wall clock, because the monotonic clock stops while the machine is suspended.
	start := time.Now().Round(0)
	if err := l.repo.writeBlockList(ctx, l.object, l.blocks); err != nil {
		return err
	}
	l.lapsed = l.lapsedLocked()
	l.renewed = start
	return nil
}

// held reports whether the lease was always renewed in time, so that no other process can have seen
// it as expired.
func (l *lease) held() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.lapsedLocked()
}

func (l *lease) lapsedLocked() bool {
	renewalOverdue := !l.renewed.IsZero() && time.Since(l.renewed) > leaseTTL/2
	return l.lapsed || renewalOverdue
}

// release removes the lease, even if ctx is canceled.
func (l *lease) release(ctx context.Context) {
	l.cancel()
	<-l.done
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaseRenewal)
	defer cancel()
	if err := l.repo.deleteObject(ctx, l.object); err != nil {
		l.repo.logger.Warn("Failed to release lease; it will expire", "object", l.object, "after", leaseTTL, "err", err)
	}
}

// others returns the names of the valid and the expired leases with the given suffix. Their ages
// are measured against l's own object, so only the clock of the object storage matters.
func (l *lease) others(ctx context.Context, suffix string) (valid, expired []string, err error) {
	objects := l.repo.objects
	names, err := listNames(ctx, objects, suffix)
	if err != nil || len(names) == 0 {
		return nil, nil, err
	}
	own, err := objects.Attributes(ctx, l.object)
	if err != nil {
		return nil, nil, fmt.Errorf("read lease %s: %w", l.object, err)
	}
	for _, name := range names {
		other, err := objects.Attributes(ctx, name+suffix)
		switch {
		case l.repo.notFound(err): // The lease was released after the listing.
		case err != nil:
			return nil, nil, fmt.Errorf("read lease %s: %w", name+suffix, err)
		case own.LastModified.Sub(other.LastModified) > leaseTTL:
			expired = append(expired, name+suffix)
		default:
			valid = append(valid, name+suffix)
		}
	}
	return valid, expired, nil
}

// protect adds blocks to the lease, and waits until no prune can remove them. It waits for as long as
// the prunes keep removing blocks.
func (l *lease) protect(ctx context.Context, blocks ...ulid.ULID) error {
	if err := l.renew(ctx, blocks...); err != nil {
		return err
	}
	prunes, _, err := l.others(ctx, pruningSuffix)
	if err != nil || len(prunes) == 0 {
		return err
	}
	l.repo.logger.Info("Waiting for another process to finish pruning", "lease", prunes[0], "expires_if_killed", leaseTTL)
	ctx, cancel := progress.Watch(ctx, stallLimit/2)
	defer cancel()
	began, name, fewest := time.Now(), prunes[0], math.MaxInt
	err = progress.RetryLoop(ctx, progress.Doubling(time.Second, maxPrunePause), func() error {
		prunes, _, err := l.others(untracked(ctx), pruningSuffix)
		if err != nil || len(prunes) == 0 {
			return backoff.Permanent(err)
		}
		dirs, err := listNames(untracked(ctx), l.repo.objects, "/")
		if err != nil {
			return backoff.Permanent(err)
		}
		if len(dirs) < fewest {
			fewest = len(dirs)
			progress.Tick(ctx)
		}
		return errors.New("still pruning")
	}, nil)
	if err != nil {
		return fmt.Errorf("another process has been pruning for %s (%s/%s): %w", time.Since(began).Round(time.Second), folder, name, err)
	}
	return nil
}

func (r *Repository) writeBlockList(ctx context.Context, object string, blocks []ulid.ULID) error {
	text, err := json.Marshal(blocks)
	if err == nil {
		err = r.objects.Upload(ctx, object, bytes.NewReader(text))
	}
	if err != nil {
		return fmt.Errorf("write %s/%s: %w", folder, object, err)
	}
	return nil
}

// readBlockList reads a list of blocks. It returns an empty list if the object does not exist.
func (r *Repository) readBlockList(ctx context.Context, object string) (blocks []ulid.ULID, err error) {
	text, err := readObject(ctx, r.objects, object)
	if err == nil {
		err = json.Unmarshal(text, &blocks)
	}
	if err != nil && !r.notFound(err) {
		return nil, fmt.Errorf("read %s/%s: %w", folder, object, err)
	}
	return blocks, nil
}

// deleteObject deletes an object. A missing object is not an error.
func (r *Repository) deleteObject(ctx context.Context, object string) error {
	if err := r.objects.Delete(ctx, object); err != nil && !r.notFound(err) {
		return fmt.Errorf("delete %s/%s: %w", folder, object, err)
	}
	return nil
}
