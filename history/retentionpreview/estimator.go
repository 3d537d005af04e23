// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retentionpreview

import (
	"context"
	"slices"

	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// location says whose space the samples of a source take up.
type location int

// Values of location.
const (
	localBlocks location = iota
	bucketBlocks
	// readOnlyBlocks is a block in object storage that the cluster queries but does not rewrite.
	readOnlyBlocks
)

// estimator adds up the effect of a policy on blocks and memtables.
type estimator struct {
	policy  expiry.Policy
	effects []expiry.Effect
	series  []distinct
	matches *matches
}

// newEstimator returns an estimator for a policy with its cutoffs.
func newEstimator(p expiry.Policy) *estimator {
	return &estimator{policy: p, effects: make([]expiry.Effect, len(p)), series: make([]distinct, len(p)), matches: newMatches(p)}
}

// Result returns the totals.
func (e *estimator) Result() *expiry.Preview {
	for i, r := range e.policy {
		e.effects[i].Rule, e.effects[i].Series = r, e.series[i].count()
		if !r.IsDefault() {
			e.effects[i].Matched = new(e.matches.series[i].count())
		}
	}
	return &expiry.Preview{Rules: e.effects, Warnings: e.matches.warnings()}
}

// Match counts the series of a source to which each rule applies, whatever their age.
func (e *estimator) Match(ctx context.Context, s *querier.Source) error { return e.matches.add(ctx, s) }

// Add counts the samples of a source from mint on that the policy would remove.
func (e *estimator) Add(ctx context.Context, s *querier.Source, mint int64, where location) error {
	return e.add(ctx, e.policy, s, mint, where)
}

// AddWhole counts all samples of a block that would expire as a whole, each under its rule.
func (e *estimator) AddWhole(ctx context.Context, s *querier.Source, where location) error {
	passed := slices.Clone(e.policy)
	for i := range passed {
		passed[i].Cutoff = s.MaxTime + 1
	}
	return e.add(ctx, passed, s, storage.NoTime, where)
}

func (e *estimator) add(ctx context.Context, policy expiry.Policy, s *querier.Source, mint int64, where location) error {
	z := &sizer{source: s}
	return eachSeries(ctx, s, storage.NewExpiry(policy).Pending(max(s.MinTime, mint), s.MaxTime+1, 0), func(x series) error {
		rule := policy.Find(x.labels)
		lost, err := z.measure(ctx, x, mint, policy[rule].Cutoff)
		if lost.found {
			e.series[rule].add(x.labels.Hash())
		}
		switch where {
		case localBlocks:
			e.effects[rule].LocalBytes += lost.bytes
		case bucketBlocks:
			e.effects[rule].BucketBytes += lost.bytes
		}
		return err
	})
}
