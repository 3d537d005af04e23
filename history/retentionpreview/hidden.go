// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retentionpreview

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// decodedChunks is how many chunks of each source are decoded, by location. Reading a chunk in the
// bucket may cost a request.
var decodedChunks = [...]int{localBlocks: 4096, bucketBlocks: 64, readOnlyBlocks: 64}

// hiddenCounter adds up the samples that the settings in effect hide, but previous ones would show.
type hiddenCounter struct {
	// policy and the previous ones end with a default rule.
	policy   expiry.Policy
	previous []expiry.Previous
	// removable are the cutoffs below which the rules of policy have no hidden samples.
	removable expiry.Policy
	total     hiddenCount
	state     expiry.State
}

// newHiddenCounter returns a counter for a state. The retention times count back from now, in
// milliseconds.
func newHiddenCounter(s expiry.State, now int64) *hiddenCounter {
	c := &hiddenCounter{policy: s.Hiding(), removable: s.Removable(), state: s}
	if !c.policy.HasDefault() {
		c.policy = append(slices.Clip(c.policy), expiry.Rule{Retention: expiry.Forever, Cutoff: expiry.NoCutoff})
	}
	for _, old := range s.Previous() {
		// A policy without a default rule leaves the other series to the retention time. If that is
		// unknown or unchanged, the current cutoff applies.
		other := c.policy[len(c.policy)-1]
		if old.Times.Known() && old.Longest != min(other.Retention, s.Times.Longest()) {
			other = expiry.Policy{{Retention: old.Longest}}.At(now)[0]
		}
		old.Policy = append(slices.Clip(old.Policy), other)
		c.previous = append(c.previous, old)
	}
	c.total = c.newCount()
	return c
}

// Result returns the totals.
func (c *hiddenCounter) Result() *expiry.Hidden {
	h := &expiry.Hidden{Rules: []expiry.HiddenByRule{}, Changes: c.state.Reductions()}
	if c.state.BucketRemoved() {
		h.Incomplete = "the samples in the bucket are not counted, because a majority of the nodes lacks --objstore.config-file"
	}
	for _, old := range c.previous {
		h.Until = max(h.Until, old.Until)
	}
	for i, r := range c.total.rules {
		// The hashes of a sample lack most series, but any one part lacks the churn.
		r.Match, r.Series = c.policy[i].Selector(), max(r.Series, c.total.series[i].count())
		if r.Series > 0 {
			h.Rules = append(h.Rules, r)
		}
	}
	return h
}

// hiddenPart is the time range [From, To) of a source.
type hiddenPart struct {
	From, To int64
	Where    location
	// Copy is set if local storage has the same samples, so that only their size counts.
	Copy bool
	// Whole is set for a block in the bucket that has expired with all of its series.
	Whole bool
}

// Affects reports whether a part may have hidden samples.
func (c *hiddenCounter) Affects(p hiddenPart) bool { return len(c.candidates(p)) > 0 }

// candidates selects the series that may have hidden samples in a part.
func (c *hiddenCounter) candidates(p hiddenPart) []storage.Deletion {
	rules := slices.Clone(c.policy)
	for i := range rules {
		if p.Whole {
			rules[i].Cutoff = p.To
		}
		from := p.From
		if i < len(c.removable) {
			from = max(from, c.removable[i].Cutoff)
		}
		if from >= min(rules[i].Cutoff, p.To) {
			rules[i].Cutoff = expiry.NoCutoff
		}
	}
	return storage.NewExpiry(rules).Deletes()
}

// Add counts the hidden samples in a part of a source, which must not hide them itself.
func (c *hiddenCounter) Add(ctx context.Context, s *querier.Source, p hiddenPart) error {
	n, err := c.Measure(ctx, s, p)
	if err == nil {
		c.Merge(n)
	}
	return err
}

// hiddenCount holds the hidden samples of each rule. The zero value is empty.
type hiddenCount struct {
	// Each Series is the highest number in any one part.
	rules  []expiry.HiddenByRule
	series []distinct
}

func (c *hiddenCounter) newCount() hiddenCount {
	return hiddenCount{make([]expiry.HiddenByRule, len(c.policy)), make([]distinct, len(c.policy))}
}

// Merge adds a result of Measure to the totals.
func (c *hiddenCounter) Merge(n hiddenCount) {
	for i, r := range n.rules {
		if r.Series > 0 {
			addHidden(&c.total.rules[i], r)
			c.total.series[i].merge(n.series[i])
		}
	}
}

func addHidden(r *expiry.HiddenByRule, more expiry.HiddenByRule) {
	if r.Series == 0 {
		*r = more
		return
	}
	r.RemovedFrom, r.MinTime, r.MaxTime = min(r.RemovedFrom, more.RemovedFrom), min(r.MinTime, more.MinTime), max(r.MaxTime, more.MaxTime)
	r.Samples, r.Series = r.Samples+more.Samples, max(r.Series, more.Series)
	r.LocalBytes, r.BucketBytes = r.LocalBytes+more.LocalBytes, r.BucketBytes+more.BucketBytes
}

// Key identifies the result of Measure for a part of an unchanged source, among counters for the
// same settings. The cutoffs advance with time, but matter only while they are within the part.
func (c *hiddenCounter) Key(p hiddenPart) string {
	var cutoffs []int64
	for _, r := range slices.Concat(append(c.policies(), c.removable)...) {
		cutoffs = append(cutoffs, min(max(r.Cutoff, p.From), p.To))
	}
	return fmt.Sprint(p, cutoffs)
}

// policies returns the policy in effect and the previous ones.
func (c *hiddenCounter) policies() []expiry.Policy {
	all := []expiry.Policy{c.policy}
	for _, old := range c.previous {
		all = append(all, old.Policy)
	}
	return all
}

// Measure is like Add, but returns the count instead of adding it. In the bucket, it extrapolates from
// a sample of the series, because years of indexes can have terabytes.
func (c *hiddenCounter) Measure(ctx context.Context, s *querier.Source, p hiddenPart) (_ hiddenCount, err error) {
	selected := postingsOf(ctx, s, c.candidates(p)...)
	var weights sample
	if p.Where != localBlocks {
		if weights, err = drawSample(ctx, s, selected, c.policies()); err != nil {
			return hiddenCount{}, err
		}
		selected = weights.postings()
	}
	z := &sizer{source: s, toDecode: decodedChunks[p.Where]}
	n, numSeries := c.newCount(), make([]float64, len(c.policy))
	err = visitSeries(ctx, s, selected, func(x series) error {
		i, from, to := c.policy.Find(x.labels), p.To, p.To
		if !p.Whole {
			to = min(to, c.policy[i].Cutoff)
		}
		for _, old := range c.previous {
			from = min(from, old.Policy.Cutoff(x.labels))
		}
		hidden, err := z.measure(ctx, x, max(from, p.From), to)
		if !hidden.found {
			return err
		}
		weight := cmp.Or(weights[x.ref], 1)
		numSeries[i] += weight
		n.series[i].add(x.labels.Hash())
		r := expiry.HiddenByRule{
			Series: int64(math.Round(numSeries[i])), MinTime: hidden.oldest, MaxTime: hidden.newest, RemovedFrom: c.keptUntil(x.labels, hidden.oldest),
		}
		if !p.Copy {
			r.Samples = int64(math.Ceil(weight * hidden.samples))
		}
		if p.Where == localBlocks {
			r.LocalBytes = hidden.bytes
		} else {
			r.BucketBytes = int64(weight * float64(hidden.bytes))
		}
		addHidden(&n.rules[i], r)
		return err
	})
	return n, err
}

// keptUntil returns the end of the undo window of the sample of a series at time t.
func (c *hiddenCounter) keptUntil(ls labels.Labels, t int64) (until int64) {
	for _, old := range c.previous {
		if old.Policy.Cutoff(ls) <= t {
			until = max(until, old.Until)
		}
	}
	return until
}
