// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retentionpreview

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/expiry"
	"github.com/deucaliondb/deucalion/storage/querier"
)

const (
	// A count of the hidden samples is repeated after minRecount, or after recountFactor times its
	// duration if that is longer, because it may read the indexes of years of blocks.
	minRecount    = 15 * time.Second
	recountFactor = 100
	// A count that fails is continued within failedRecount.
	failedRecount = 10 * time.Minute

	stillCounting = "the node is still counting them"
)

// latestCount is a result of countHidden.
type latestCount struct {
	*expiry.Hidden
	of countInputs
}

// countInputs are the values whose change makes a count obsolete.
type countInputs struct {
	previous        int
	until           int64 // Of the newest previous settings.
	policy          string
	times           expiry.Times
	bucketRetention time.Duration
}

// partKey identifies the count of a part of a block in the bucket, for the same countInputs.
type partKey struct {
	block ulid.ULID
	part  string // See hiddenCounter.Key.
	// These change with the deletes that hide samples of the block.
	pending, inherited int
}

// partCounts keeps the counts of the blocks in the bucket. Blocks are immutable, so a later count
// reads only those that are new, have failed, or contain a cutoff.
type partCounts map[partKey]hiddenCount

func (v *Previewer) countInputs(s expiry.State) (in countInputs) {
	previous := s.Previous()
	if len(previous) > 0 {
		in = countInputs{len(previous), previous[len(previous)-1].Until, s.Policy.Hash(), s.Times, v.fsm.Settings().BucketRetention}
	}
	return in
}

// HiddenSamples returns the latest count of the samples that a revert of the retention settings would
// bring back. It returns nil outside an undo window.
func (v *Previewer) HiddenSamples() *expiry.Hidden {
	s := v.fsm.RetentionState()
	if s.Grace == nil {
		return nil
	}
	count := v.hidden.Load()
	if count != nil && count.of == v.countInputs(s) {
		return count.Hidden
	}
	h := v.newHiddenCounter(s).Result()
	h.Incomplete = stillCounting
	return h
}

func (v *Previewer) newHiddenCounter(s expiry.State) *hiddenCounter {
	return newHiddenCounter(s, min(v.fsm.MaxTime(), time.Now().UnixMilli()))
}

// Run keeps HiddenSamples current until ctx is done. Each node counts for itself, so that the alert
// needs neither a quorum nor disk space.
func (v *Previewer) Run(ctx context.Context) {
	var due time.Time
	var logged countInputs
	var kept partCounts
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, timeutil.Until(time.Second)) {
		s, last := v.fsm.RetentionState(), v.hidden.Load()
		inputs := v.countInputs(s)
		if s.Grace == nil {
			clear(kept)
		}
		if s.Grace == nil || last != nil && last.of == inputs && time.Now().Before(due) {
			continue
		}
		start, counter := time.Now(), v.newHiddenCounter(s)
		advanced := func() {}
		if last == nil || last.of != inputs {
			kept = partCounts{}
			advanced = func() { // The alert must not wait for years of blocks.
				h := counter.Result()
				h.Incomplete = stillCounting
				v.hidden.Store(&latestCount{h, inputs})
			}
		}
		err := v.countHidden(ctx, s, counter, kept, advanced)
		h, pause := counter.Result(), max(minRecount, recountFactor*time.Since(start))
		if err != nil && ctx.Err() == nil {
			v.failures.Inc()
			v.logger.Warn("Failed to count the samples that a change of the retention hides, will retry", "err", err)
			h.Incomplete, pause = err.Error(), min(pause, failedRecount)
		}
		samples, removedFrom := h.Total()
		if samples > 0 && logged != inputs {
			logged = inputs
			from, to := h.Range()
			v.logger.Warn("A change of the retention hides samples; revert it on all nodes to get them back",
				"samples", samples, "from", from, "to", to, "removed_from", time.UnixMilli(removedFrom).UTC(), "changes", strings.Join(h.Changes, "; "))
		}
		v.hidden.Store(&latestCount{h, inputs})
		due = time.Now().Add(pause)
	}
}

func (v *Previewer) registerHiddenMetrics(reg prometheus.Registerer) (failures prometheus.Counter) {
	promauto.With(reg).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_retention_hidden_samples",
		Help: "Estimated number of samples that a recent change of the retention time, the bucket's retention or the retention policy hides, and that a revert would bring back. NaN while it is unknown whether there are any.",
	}, func() float64 {
		h := v.HiddenSamples()
		if h == nil {
			return 0
		}
		samples, _ := h.Total()
		if samples > 0 || h.Incomplete == "" {
			return float64(samples)
		}
		return math.NaN()
	})
	promauto.With(reg).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_retention_hidden_removal_timestamp_seconds",
		Help: "Time from which the hidden samples are removed, or 0 outside the undo window of a change of the retention.",
	}, func() float64 {
		h := v.HiddenSamples()
		if h == nil {
			return 0
		}
		_, removedFrom := h.Total()
		return float64(removedFrom) / 1000
	})
	return promauto.With(reg).NewCounter(prometheus.CounterOpts{
		Name: "deucalion_retention_hidden_count_failures_total",
		Help: "Failed attempts to count the hidden samples.",
	})
}

// countHidden adds the samples that s hides, on this node and in object storage, to counter. It calls
// advanced before it reads a block in the bucket. A block that fails does not stop the others.
func (v *Previewer) countHidden(ctx context.Context, s expiry.State, counter *hiddenCounter, kept partCounts, advanced func()) error {
	ctx, cancel := progress.Watch(ctx, progress.StallTimeout)
	defer cancel()
	f, inputs := v.fsm, v.countInputs(s)
	err := f.Storage().VisitRetainedSources(s.Hiding().HighestCutoff(), func(x *querier.Source, cutoff int64) error {
		return counter.Add(ctx, x, hiddenPart{From: max(x.MinTime, cutoff), To: x.MaxTime + 1, Where: localBlocks})
	})
	if err != nil || !f.Settings().Bucket {
		return err
	}
	c, err := v.catalog.Get()
	if err != nil {
		return err
	}
	c.Expiry = c.Expiry.Removable()
	var failed error
	current := map[partKey]bool{}
	for _, b := range slices.Concat(c.Blocks, c.Retired) {
		if ctx.Err() != nil || v.countInputs(f.RetentionState()) != inputs {
			return ctx.Err() // Without an error, the count is obsolete.
		}
		for _, p := range hiddenParts(s, inputs.bucketRetention, b, c.Kept) {
			if !counter.Affects(p) {
				continue
			}
			key := partKey{b.ULID, counter.Key(p), len(c.Pending(b)), len(c.Inherited(b))}
			n, counted := kept[key]
			if !counted {
				advanced()
				err := v.bucket.VisitSource(ctx, c, b, func(x *querier.Source) (err error) {
					n, err = counter.Measure(ctx, x, p)
					return err
				})
				if err != nil {
					failed = cmp.Or(failed, fmt.Errorf("read block %s in object storage: %w", b.ULID, err))
					continue
				}
			}
			kept[key], current[key] = n, true
			counter.Merge(n)
		}
	}
	maps.DeleteFunc(kept, func(key partKey, _ hiddenCount) bool { return !current[key] })
	return failed
}

// hiddenParts returns the parts of a block in the bucket that a revert of s could serve. Local storage
// has the samples from localFrom on.
func hiddenParts(s expiry.State, bucketRetention time.Duration, b bucket.Block, localFrom int64) []hiddenPart {
	older := func(retention time.Duration) bool { return b.MaxTime <= time.Now().Add(-retention).UnixMilli() }
	served := cmp.Or(s.Policy.Extend(bucketRetention), expiry.Forever)
	if !b.Readable() || b.Proof != 0 && b.Proof != bucket.Expired || older(max(served, s.KeptInBucket())) {
		return nil
	}
	local := b.MaxTime
	if b.Mirrored() {
		local = min(max(localFrom, b.MinTime), b.MaxTime)
	}
	return []hiddenPart{
		{From: b.MinTime, To: local, Where: bucketBlocks, Whole: older(served)},
		{From: local, To: b.MaxTime, Where: bucketBlocks, Copy: true},
	}
}
