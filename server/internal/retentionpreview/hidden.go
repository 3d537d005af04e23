// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retentionpreview

import (
	"context"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/internal/lifecycle/expiry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/view"
)

// decodedChunks is how many chunks of each source are decoded, by location. Reading a chunk in the
// bucket may cost a request.
var decodedChunks = [...]int{Local: 4096, Bucket: 64, ReadOnly: 64}

// HiddenCounter adds up the samples that the settings in effect hide, but previous ones would show.
type HiddenCounter struct {
	// policy and the previous ones end with a default rule.
	policy   expiry.Policy
	previous []expiry.Previous
	// removable are the cutoffs below which the rules of policy have no hidden samples.
	removable expiry.Policy
	rules     []expiry.HiddenByRule
	series    []distinct
	state     expiry.State
}

// NewHiddenCounter returns a counter for a state. The retention times count back from now, in
// milliseconds.
func NewHiddenCounter(s expiry.State, now int64) *HiddenCounter {
	c := &HiddenCounter{policy: s.Hiding(), removable: s.Removable(), state: s}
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
	c.rules, c.series = make([]expiry.HiddenByRule, len(c.policy)), make([]distinct, len(c.policy))
	return c
}

// Result returns the totals.
func (c *HiddenCounter) Result() *expiry.Hidden {
	h := &expiry.Hidden{Rules: []expiry.HiddenByRule{}, Changes: c.state.Reductions()}
	if c.state.BucketRemoved() {
		h.Incomplete = "the samples in the bucket are not counted, because a majority of the nodes lacks --objstore.config-file"
	}
	for _, old := range c.previous {
		h.Until = max(h.Until, old.Until)
	}
	for i, r := range c.rules {
		if r.Match, r.Series = c.policy[i].Selector(), c.series[i].count(); r.Series > 0 {
			h.Rules = append(h.Rules, r)
		}
	}
	return h
}

// Part is the time range [From, To) of a source.
type Part struct {
	From, To int64
	Where    Location
	// Copy is set if local storage has the same samples, so that only their size counts.
	Copy bool
	// Whole is set for a block in the bucket that has expired with all of its series.
	Whole bool
}

// Affects reports whether a part may have hidden samples.
func (c *HiddenCounter) Affects(p Part) bool { return len(c.candidates(p)) > 0 }

// candidates selects the series that may have hidden samples in a part.
func (c *HiddenCounter) candidates(p Part) []storage.Deletion {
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
func (c *HiddenCounter) Add(ctx context.Context, s *view.Source, p Part) error {
	z := &sizer{source: s, toDecode: decodedChunks[p.Where]}
	return eachSeries(ctx, s, c.candidates(p), func(x series) error {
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
		c.series[i].add(x.labels.Hash())
		r, until := &c.rules[i], c.keptUntil(x.labels, hidden.oldest)
		if r.RemovedFrom == 0 {
			r.RemovedFrom, r.MinTime, r.MaxTime = until, hidden.oldest, hidden.newest
		}
		r.RemovedFrom, r.MinTime, r.MaxTime = min(r.RemovedFrom, until), min(r.MinTime, hidden.oldest), max(r.MaxTime, hidden.newest)
		if !p.Copy {
			r.Samples += int64(math.Ceil(hidden.samples))
		}
		if p.Where == Local {
			r.LocalBytes += hidden.bytes
		} else {
			r.BucketBytes += hidden.bytes
		}
		return err
	})
}

// keptUntil returns the end of the undo window of the sample of a series at time t.
func (c *HiddenCounter) keptUntil(ls labels.Labels, t int64) (until int64) {
	for _, old := range c.previous {
		if old.Policy.Cutoff(ls) <= t {
			until = max(until, old.Until)
		}
	}
	return until
}
