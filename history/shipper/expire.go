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
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// matchExpired examines the blocks that the cutoff of another retention rule has passed, and records
// whether the rule applies to any of their series. compact then rewrites them, once for each rule.
func (l *leader) matchExpired(term context.Context, c bucket.Catalog) (more bool, failed error) {
	if !c.Listed {
		return false, nil
	}
	rules, horizon := c.Expiry.Removable(), expiryHorizon(l.opts)
	var unmatched []bucket.Block
	for _, b := range c.Blocks {
		_, stamp := rules.Due(b.MaxTime)
		dueRulesChanged := stamp != b.RuleStamp
		// A block before the horizon expires as a whole, which can still be revoked.
		if dueRulesChanged && !beyondRetention(b, horizon) && b.Readable() {
			unmatched = append(unmatched, b)
		}
	}
	slices.SortStableFunc(unmatched, func(a, b bucket.Block) int { return l.compareLastFailure(a.ULID, b.ULID) })
	matches, start := map[ulid.ULID]bool{}, time.Now()
	for _, b := range unmatched {
		key := blockTask{"match expired", b.ULID}
		if !l.due(key) {
			continue
		}
		match, err := l.hasExpiredSeries(term, b, rules)
		if err != nil {
			failed = l.blockFailed(term, key, fmt.Errorf("block %s: %w", b.ULID, err), b)
		} else {
			matches[b.ULID] = match
		}
		more = time.Since(start) > taskSlice
		if more {
			break
		}
	}
	if len(matches) == 0 {
		return more, failed
	}
	err := l.update(term, func(e *edit) error {
		for id, match := range matches {
			b := e.block(id)
			if b != nil {
				_, b.RuleStamp = rules.Due(b.MaxTime)
				b.RuleMatch = match
			}
		}
		return nil
	})
	return more && err == nil, cmp.Or(err, failed)
}

func (l *leader) hasExpiredSeries(ctx context.Context, b bucket.Block, rules *storage.Expiry) (found bool, err error) {
	due, _ := rules.Due(b.MaxTime)
	if len(due) > 0 {
		err = l.opts.Samples.Store.VisitSource(ctx, bucket.Catalog{}, b, func(s *querier.Source) (err error) {
			found, err = storage.AnyApplies(ctx, due, s.Index)
			return err
		})
	}
	return found, err
}
