// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/history/bucket"
)

const matchTask = "match deletes"

// matchDeletes determines for each block whether pending deletes match any of its samples, and sets
// Masked or Checked accordingly.
func (l *leader) matchDeletes(term context.Context, c bucket.Catalog) (more bool, failed error) {
	newest := c.NewestDelete()
	if newest == 0 || !c.Listed {
		return false, nil
	}
	affected := map[ulid.ULID]bool{}
	start := time.Now()
	unmatched := slices.DeleteFunc(slices.Clone(c.Blocks), func(b bucket.Block) bool {
		alreadyMatched := b.Masked || max(b.Index, b.Checked) >= newest
		return alreadyMatched || !b.Readable() || len(c.Pending(b)) == 0
	})
	if len(unmatched) == 0 {
		l.rest(matchTask)
	}
	slices.SortStableFunc(unmatched, func(a, b bucket.Block) int { return l.compareLastFailure(a.ULID, b.ULID) })
	for _, b := range unmatched {
		key := blockTask{"match", b.ULID}
		if !l.due(key) {
			continue
		}
		deletes := c.Pending(b)
		matches, err := true, error(nil)
		if !deletes.CoversBlock(b) {
			matches, err = l.opts.Samples.Store.Affected(term, b, deletes)
		}
		if err != nil {
			failed = l.blockFailed(term, key, fmt.Errorf("block %s: %w", b.ULID, err), b)
		} else {
			affected[b.ULID] = matches
		}
		more = time.Since(start) > taskSlice
		if more {
			break
		}
	}
	if len(affected) == 0 {
		return more, failed
	}
	err := l.update(term, func(e *edit) error {
		for id, matches := range affected {
			b := e.block(id)
			if b != nil && matches {
				b.Masked = true
			} else if b != nil {
				b.Checked = newest
			}
		}
		return nil
	})
	return more && err == nil, cmp.Or(err, failed)
}
