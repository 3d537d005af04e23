// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// requestVerification returns the changes that ask the leader to verify the given blocks.
func requestVerification(ids ...ulid.ULID) (changes kv.Changes) {
	for _, id := range ids {
		kv.HistorySuspects.Set(&changes, id.String(), kv.Marker{})
	}
	return changes
}

// verifySuspect verifies one block that a failed read or `deucalion bucket verify` has reported.
func (l *leader) verifySuspect(term context.Context, c bucket.Catalog) (more bool, err error) {
	i := slices.IndexFunc(c.Suspects, func(id ulid.ULID) bool { return l.due(blockTask{"verify", id}) })
	if i < 0 {
		return false, nil
	}
	if ok, err := l.mayList(c); !ok {
		return false, err
	}
	id := c.Suspects[i]
	fault := verifyBlock(term, l.store, l.opts, id)
	if fault != nil && !errors.Is(fault, bucket.ErrCorrupt) && !errors.Is(fault, bucket.ErrBadMeta) {
		l.delay(blockTask{"verify", id}, retryDelay(fault))
		return true, fmt.Errorf("block %s: %w", id, fault)
	}
	// Missing objects are left to the next listing, which also detects when they reappear.
	mismatch := errors.Is(fault, errChecksum)
	if mismatch {
		l.opts.Logger.Error("A block in object storage is corrupt", "block", id, "err", fault)
	}
	delete(l.listing.seen, id)
	l.listing.at = time.Time{}
	err = l.update(term, func(e *edit) error {
		kv.HistorySuspects.Delete(&e.changes, id.String())
		if b := e.block(id); b != nil && mismatch {
			e.setHealth(b, bucket.Corrupt)
		} else if b != nil && fault == nil {
			e.setHealth(b, bucket.Healthy)
		}
		return nil
	})
	return err == nil, err
}

// errChecksum is wrapped, together with bucket.ErrCorrupt, by errors about the content of an
// object.
var errChecksum = errors.New("checksum verification failed")

// verifyBlock reads a whole block, bypassing the cache. If meta.json has no checksums, as with most
// Thanos blocks, it checks the CRCs of the index and of every chunk instead.
func verifyBlock(ctx context.Context, b objstore.BucketReader, o Options, id ulid.ULID) (err error) {
	m, err := bucket.LoadMeta(ctx, b, id)
	if err == nil && m == nil {
		err = fmt.Errorf("%w: %s/meta.json is missing", bucket.ErrCorrupt, id)
	}
	if err == nil {
		err = bucket.Check(ctx, b, m)
	}
	if err != nil {
		return err
	}
	if m.HasChecksums() {
		if err = bucket.Verify(ctx, b, m); errors.Is(err, bucket.ErrCorrupt) {
			err = fmt.Errorf("%w: %w", errChecksum, err)
		}
		return err
	}
	sizes, err := m.Sizes(ctx, b)
	if err != nil {
		return err
	}
	reservation, err := o.FSM.Storage().DiskBudget().Reserve(diskbudget.Bucket, bucket.Block{Sizes: sizes}.Bytes())
	if err != nil {
		return fmt.Errorf("download the block: %w", err)
	}
	defer reservation.Release()
	dir, err := o.Samples.Store.TempDir()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	reservation.Track(dir)
	if err := bucket.Download(ctx, b, id, dir); err != nil {
		return err
	}
	if err = readAllSamples(ctx, dir); err != nil && ctx.Err() == nil {
		err = fmt.Errorf("%w: %w: %w", errChecksum, bucket.ErrCorrupt, err)
	}
	return err
}

func readAllSamples(ctx context.Context, dir string) (err error) {
	defer func() {
		if r := recover(); r != nil { // TSDB panics on some corrupt files.
			err = fmt.Errorf("%v", r)
		}
	}()
	b, err := blockfile.Open(dir)
	if err != nil {
		return err
	}
	defer b.Close()
	q, err := blockfile.NewQuerier(b, b.MinTime(), b.MaxTime())
	if err != nil {
		return err
	}
	defer q.Close()
	set := q.Select(ctx, false, nil, everySeries)
	var it chunkenc.Iterator
	for set.Next() {
		it = set.At().Iterator(it)
		for it.Next() != chunkenc.ValNone {
			continue
		}
		if err := errors.Join(it.Err(), ctx.Err()); err != nil {
			return err
		}
		progress.Tick(ctx)
	}
	return set.Err()
}
