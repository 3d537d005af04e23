// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ship

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/view"
)

// matchExpired examines the blocks that the cutoff of another retention rule has passed. If the rule
// applies to any series of a block, it sets Masked, so that the block is rewritten once for that
// rule. Otherwise it sets Purged.
func (l *leader) matchExpired(term context.Context, c catalog.Catalog) (more bool, failed error) {
	if c.Expiry == nil || !c.Listed {
		return false, nil
	}
	horizon := expiryHorizon(l.opts)
	unmatched := slices.DeleteFunc(slices.Clone(c.Blocks), func(b catalog.Block) bool {
		due, stamp := c.Expiry.Due(b.MaxTime)
		// A block before the horizon expires as a whole, which can still be revoked.
		return len(due) == 0 || stamp == b.Purged || b.Masked || b.MaxTime <= horizon || !rewritable(b, l.scope)
	})
	slices.SortStableFunc(unmatched, func(a, b catalog.Block) int { return l.compareLastFailure(a.ULID, b.ULID) })
	affected, start := map[ulid.ULID]bool{}, time.Now()
	for _, b := range unmatched {
		key := blockTask{"match expired", b.ULID}
		if !l.due(key) {
			continue
		}
		due, _ := c.Expiry.Due(b.MaxTime)
		var applies bool
		err := l.opts.Samples.Store.VisitSource(term, catalog.Catalog{}, b, func(s *view.Source) (err error) {
			applies, err = storage.AnyApplies(term, due, s.Index)
			return err
		})
		if err != nil {
			failed = l.blockFailed(term, key, fmt.Errorf("block %s: %w", b.ULID, err), b)
		} else {
			affected[b.ULID] = applies
		}
		if more = time.Since(start) > taskSlice; more {
			break
		}
	}
	if len(affected) == 0 {
		return more, failed
	}
	err := l.update(term, func(e *edit) error {
		for id, applies := range affected {
			if b := e.block(id); b != nil && applies {
				b.Masked = true
			} else if b != nil {
				_, b.Purged = c.Expiry.Due(b.MaxTime)
			}
		}
		return nil
	})
	return more && err == nil, cmp.Or(err, failed)
}
