// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	compactTask = "compact"
	// wastedWorkFactor spaces the attempts at a rewrite that runs out of disk space midway, relative
	// to their duration.
	wastedWorkFactor = 20
)

// compact retires the blocks whose samples are all deleted or, if there are none, writes one block.
func (l *leader) compact(term context.Context, c bucket.Catalog) (more bool, err error) {
	isImport := func(x fsm.Change) bool { return len(x.Selectors) == 0 }
	if !l.mayRetire(c) || slices.ContainsFunc(c.Changes, isImport) {
		return false, nil
	}
	wiped := slices.DeleteFunc(slices.Clone(c.Blocks), func(b bucket.Block) bool {
		return !retiresAsDeleted(c, b, l.scope)
	})
	if len(wiped) > 0 {
		err := l.update(term, func(e *edit) error { e.replace(wiped, nil); return nil })
		return err == nil, err
	}
	return l.rewriteNext(term, c)
}

// retiresAsDeleted reports whether a block is retired without a rewrite, because one delete covers
// all of its samples.
func retiresAsDeleted(c bucket.Catalog, b bucket.Block, scope bucket.Scope) bool {
	mayReplace := b.Writable(scope) && !b.NoCompact
	awaitsMatch := b.Readable() && !b.Masked // matchDeletes skips unreadable blocks.
	return mayReplace && !awaitsMatch && c.Pending(b).CoversBlock(b)
}

// rewriteNext works on the first span that is due and fits on the disk. If there is none, a
// postponed rewrite is an error, because it keeps deleted samples in the bucket. A merge can wait.
func (l *leader) rewriteNext(term context.Context, c bucket.Catalog) (more bool, err error) {
	c.Expiry = c.Expiry.Removable()
	tableBytes := func(b bucket.Block) int64 { return l.tableBytes(term, b) }
	p := planner{c, l.scope, UploadPosition(l.opts.FSM), l.disk().MaxBlockBytes(), tableBytes}
	all := p.spans()
	if len(all) == 0 {
		l.rest(compactTask)
	}
	slices.SortStableFunc(all, func(a, b span) int { return l.compareLastFailure(a.blocks[0].ULID, b.blocks[0].ULID) })
	start, waiting := time.Now(), false
	for _, x := range all {
		key := blockTask{"rewrite", x.blocks[0].ULID}
		if len(x.blocks) > 1 {
			key.task = "merge"
		}
		if !l.due(key) {
			waiting = waiting || key == l.postponed
			continue
		}
		x = p.shrink(x, l.disk().Available())
		switch err := l.rewrite(term, x); {
		case err == nil:
			return true, nil
		case !errors.Is(err, durable.ErrDiskFull):
			return true, l.blockFailed(term, key, fmt.Errorf("range from %s: %w", timeutil.FormatMillis(x.from), err), x.blocks...)
		case key.task == "rewrite":
			l.postponed, l.postponedErr, waiting = key, err, true
		}
		// The disk budget has counted and logged the postponement.
		l.delay(key, min(retryInterval+wastedWorkFactor*time.Since(start), probeInterval))
		if time.Since(start) > taskSlice {
			return true, nil
		}
	}
	if waiting {
		return false, fmt.Errorf("cannot remove deleted or expired samples from block %s; enlarge the leader's disk or transfer the leadership: %w",
			l.postponed.block, l.postponedErr)
	}
	return false, nil
}

// tableBytes returns the size of the largest table in a block's index, or 0 if it cannot be read. One
// unreadable block must not stop the compaction of the others.
func (l *leader) tableBytes(term context.Context, b bucket.Block) int64 {
	key := blockTask{"measure", b.ULID}
	if !l.due(key) {
		return 0
	}
	bytes, err := l.opts.Samples.Store.TableBytes(term, b)
	if err != nil && term.Err() == nil {
		l.delay(key, retryDelay(err))
		l.metrics.failures.Inc()
		l.opts.Logger.Warn("Cannot read the index of a block in object storage, will retry", "block", b.ULID, "err", err)
	}
	return bytes
}
