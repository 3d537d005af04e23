// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"cmp"
	"context"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/cluster"
)

const (
	// coverageInterval is how often a node counts the targets that nobody scrapes.
	coverageInterval = 15 * time.Second
	// coverageSlack is added to two scrape intervals to give the maximum age of a target's latest
	// up sample. It covers a failover.
	coverageSlack = 30 * time.Second
)

// coverage counts the discovered targets that have no recent up sample. It reads the stored samples
// instead of the assignment, so that it also finds the gaps that the assignment does not know of.
type coverage struct {
	source storage.Queryable
	// covered maps the label hash of each target to the time of its latest up sample, or to the
	// time of its discovery if that is later.
	covered map[uint64]time.Time
}

// runCoverage keeps s.unscraped up to date until s.ctx is done.
func (s *Scraper) runCoverage() {
	c, failing := coverage{source: s.source}, false
	for cluster.Sleep(s.ctx, coverageInterval); s.ctx.Err() == nil; cluster.Sleep(s.ctx, coverageInterval) {
		if s.cluster.Ready() != nil { // The local samples may be out of date.
			s.unscraped.Set(0)
			continue
		}
		n, err := c.count(s.ctx, s.inventory.Load(), time.Now())
		if err == nil {
			s.unscraped.Set(float64(n))
		} else if s.ctx.Err() == nil {
			s.coverageFailures.Inc()
			if !failing {
				s.logger.Warn("Cannot count the targets that no node scrapes, will retry", "err", err)
			}
		}
		failing = err != nil
	}
}

// count returns the number of unscraped targets. Of a machine-local target, it considers only the
// instance on this node's machine.
func (c *coverage) count(ctx context.Context, inv *inventory, now time.Time) (int, error) {
	covered, maxAges := map[uint64]time.Time{}, map[uint64]time.Duration{}
	for _, t := range inv.targets {
		if t.reachable || !t.pinned {
			covered[t.series] = cmp.Or(c.covered[t.series], now)
			maxAges[t.series] = max(maxAges[t.series], 2*t.interval+coverageSlack)
		}
	}
	c.covered = covered
	overdue := func() (n int, window time.Duration) {
		for series, last := range covered {
			if now.Sub(last) > maxAges[series] {
				n, window = n+1, max(window, maxAges[series])
			}
		}
		return n, window
	}
	if n, window := overdue(); n > 0 {
		if err := c.readUp(ctx, now.Add(-window), now); err != nil {
			return 0, err
		}
	}
	n, _ := overdue()
	return n, nil
}

// readUp updates c.covered from the up samples in a time range.
func (c *coverage) readUp(ctx context.Context, from, to time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, coverageInterval)
	defer cancel()
	q, err := c.source.Querier(from.UnixMilli(), to.UnixMilli())
	if err != nil {
		return err
	}
	defer q.Close()
	set := q.Select(ctx, false, nil, labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, "up"))
	b := labels.NewBuilder(labels.EmptyLabels())
	var it chunkenc.Iterator
	for set.Next() {
		b.Reset(set.At().Labels())
		series := b.Del(model.MetricNameLabel).Labels().Hash()
		last, discovered := c.covered[series]
		if !discovered {
			continue
		}
		for it = set.At().Iterator(it); it.Next() == chunkenc.ValFloat; {
			if t, v := it.At(); !value.IsStaleNaN(v) && t > last.UnixMilli() {
				last = time.UnixMilli(t)
			}
		}
		if err := it.Err(); err != nil {
			return err
		}
		c.covered[series] = last
	}
	return set.Err()
}
