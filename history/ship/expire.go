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

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/view"
)

// defaultRetention returns the retention of the default rule of c's policy, or 0 if there is none.
func defaultRetention(c catalog.Catalog) time.Duration {
	if p := c.Expiry.Removable().Policy(); p.HasDefault() {
		return p[len(p)-1].Retention
	}
	return 0
}

// removable returns the part of the retention policy that rewrites may apply. The default rule comes
// from flags such as --objstore.retention, and a mistake in those can be corrected within the bucket's
// longer grace period. A rewrite cannot be revoked, so a new default rule only hides samples for that long.
func (l *leader) removable(c catalog.Catalog) *storage.Expiry {
	retention, p := defaultRetention(c), c.Expiry.Removable().Policy()
	if retention == 0 || retention == c.DefaultRetention && now(l.opts.Cluster).Sub(time.UnixMilli(c.DefaultSince)) >= gracePeriod {
		return c.Expiry.Removable()
	}
	return storage.NewExpiry(p[:len(p)-1])
}

// matchExpired examines the blocks that the cutoff of another retention rule has passed, and records
// whether the rule applies to any of their series. compact then rewrites them, once for each rule.
func (l *leader) matchExpired(term context.Context, c catalog.Catalog) (more bool, failed error) {
	if !c.Listed {
		return false, nil
	}
	if retention := defaultRetention(c); retention != c.DefaultRetention {
		return false, l.update(term, func(e *edit) error {
			_, later := l.opts.Cluster.Newest() // A slow clock must not shorten the grace period.
			e.state.DefaultRetention, e.state.DefaultSince = retention, later.Add(-peers.MaxAhead).UnixMilli()
			return nil
		})
	}
	rules, horizon := l.removable(c), expiryHorizon(l.opts)
	var unmatched []catalog.Block
	for _, b := range c.Blocks {
		// A block before the horizon expires as a whole, which can still be revoked.
		if _, stamp := rules.Due(b.MaxTime); stamp != b.RuleStamp && b.MaxTime > horizon && b.Readable() {
			unmatched = append(unmatched, b)
		}
	}
	slices.SortStableFunc(unmatched, func(a, b catalog.Block) int { return l.compareLastFailure(a.ULID, b.ULID) })
	matches, start := map[ulid.ULID]bool{}, time.Now()
	for _, b := range unmatched {
		key := blockTask{"match expired", b.ULID}
		if !l.due(key) {
			continue
		}
		if match, err := l.hasExpiredSeries(term, b, rules); err != nil {
			failed = l.blockFailed(term, key, fmt.Errorf("block %s: %w", b.ULID, err), b)
		} else {
			matches[b.ULID] = match
		}
		if more = time.Since(start) > taskSlice; more {
			break
		}
	}
	if len(matches) == 0 {
		return more, failed
	}
	err := l.update(term, func(e *edit) error {
		for id, match := range matches {
			if b := e.block(id); b != nil {
				_, b.RuleStamp = rules.Due(b.MaxTime)
				b.RuleMatch = match
			}
		}
		return nil
	})
	return more && err == nil, cmp.Or(err, failed)
}

func (l *leader) hasExpiredSeries(ctx context.Context, b catalog.Block, rules *storage.Expiry) (found bool, err error) {
	if due, _ := rules.Due(b.MaxTime); len(due) > 0 {
		err = l.opts.Samples.Store.VisitSource(ctx, catalog.Catalog{}, b, func(s *view.Source) (err error) {
			found, err = storage.AnyApplies(ctx, due, s.Index)
			return err
		})
	}
	return found, err
}
