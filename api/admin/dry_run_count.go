// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

// This file counts the samples that a delete would remove. The API serves the result, and the
// command line prints it.
//
// For the effect of a retention policy, see history/retentionpreview.

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/dustin/go-humanize/english"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/progress"
)

const (
	maxExamples = 20
	// samplesPerCheck is the number of samples between two checks for cancellation.
	samplesPerCheck = 1 << 16
	// MaxCounted is the usual DryRunDelete.MaxCounted. Decoding so many samples takes about 20
	// seconds.
	MaxCounted = 1_000_000_000
)

// DryRunResult describes the samples that a delete would remove.
type DryRunResult struct {
	Series int64 `json:"series"`
	// Samples counts a native histogram or a stale marker as one sample.
	Samples int64 `json:"samples"`
	// MoreSamples reports that only the first sample of some series was read. Samples is then a lower
	// bound, and MaxTime an upper bound. Series and MinTime are always exact.
	MoreSamples bool `json:"more_samples,omitempty"`
	// MinTime and MaxTime are the times of the oldest and the newest sample, in Unix milliseconds.
	// They are 0 if there are no samples.
	MinTime int64 `json:"min_time"`
	MaxTime int64 `json:"max_time"`
	// HiddenMaxTime is set if a change of the retention may hide samples in the time range. They are
	// not counted, and none is newer than this.
	HiddenMaxTime *int64 `json:"hidden_max_time,omitempty"`
	// MatchesEverything reports that the time range has samples, and that none would be left. It is
	// false if the selectors name their metrics, and the nodes have other series at other times.
	MatchesEverything bool `json:"matches_everything"`
	// UnstoredLabels names the external and replica labels in the selectors that make them select
	// other series than they would in Thanos or at the sender. Stored series lack those labels.
	UnstoredLabels []string `json:"unstored_labels,omitempty"`
	// Examples are the first few series.
	Examples []labels.Labels `json:"examples"`
	Warnings []string        `json:"warnings"`
}

// DescribeSamples returns the number of samples as text, such as "12 samples".
func (r *DryRunResult) DescribeSamples() string {
	if r.MoreSamples {
		return "more than " + english.Plural(int(r.Samples), "sample", "")
	}
	return english.Plural(int(r.Samples), "sample", "")
}

// End returns the time at which the delete should end, so that it covers the counted and the hidden
// samples but spares newer ones. It returns false if there is nothing to delete. The web UI applies
// the same rule.
func (r *DryRunResult) End() (int64, bool) {
	if r.HiddenMaxTime == nil {
		return r.MaxTime, r.Samples > 0
	}
	if r.Samples == 0 {
		return *r.HiddenMaxTime, true
	}
	return max(r.MaxTime, *r.HiddenMaxTime), true
}

// Exceeds reports whether r, a recount up to confirmed.End, has more data than the user has
// confirmed. It tolerates one more sample per series, because a busy cluster always has scrapes in
// flight. The web UI applies the same rule.
func (r *DryRunResult) Exceeds(confirmed *DryRunResult) bool {
	moreSeries := r.Series > confirmed.Series
	moreSamples := r.Samples > confirmed.Samples+confirmed.Series
	older := r.Samples > 0 && r.MinTime < confirmed.MinTime
	return moreSeries || moreSamples || older
}

// DryRunDelete selects the samples in the closed range [Mint, Maxt] of the series that match any
// selector. Selectors must not be empty. The methods need exact queryables, which omit series
// without samples, and fail instead of returning a partial result.
type DryRunDelete struct {
	Selectors  [][]*labels.Matcher
	Mint, Maxt int64
	// MaxCounted is the number of samples from which on Count reads only the first of each series, or
	// 0 for no limit. With a limit, no stored sample may be newer than Newest.
	MaxCounted, Newest int64
}

// Count reads the selected samples, one series at a time. It does not set MatchesEverything.
func (d DryRunDelete) Count(ctx context.Context, stored storage.Queryable) (*DryRunResult, error) {
	r := &DryRunResult{MinTime: math.MaxInt64, MaxTime: math.MinInt64, Examples: []labels.Labels{}, Warnings: []string{}}
	step := progress.Begin(ctx, "Counting the samples", 0, "series")
	defer step.End()
	var it chunkenc.Iterator
	for i, selector := range d.Selectors {
		found := false
		err := d.eachSeries(ctx, stored, selector, func(s storage.Series) error {
			found = true
			if matchesAny(d.Selectors[:i], s.Labels()) {
				return nil // It has been counted for an earlier selector.
			}
			it = s.Iterator(it)
			step.Add(1)
			return r.add(ctx, s.Labels(), it, d.MaxCounted)
		})
		if err != nil {
			return nil, err
		}
		if !found {
			r.Warnings = append(r.Warnings, fmt.Sprintf("%s matches no series in the time range", &parser.VectorSelector{LabelMatchers: selector}))
		}
	}
	if r.Samples == 0 {
		r.MinTime, r.MaxTime = 0, 0
	}
	if r.MoreSamples {
		r.MaxTime = max(r.MaxTime, min(d.Maxt, d.Newest))
	}
	return r, nil
}

func (r *DryRunResult) add(ctx context.Context, series labels.Labels, it chunkenc.Iterator, limit int64) error {
	r.Series++
	if len(r.Examples) < maxExamples {
		r.Examples = append(r.Examples, series.Copy())
	}
	for first := true; it.Next() != chunkenc.ValNone; first = false {
		if !first && limit > 0 && r.Samples >= limit {
			r.MoreSamples = true
			break
		}
		t := it.AtT()
		r.MinTime, r.MaxTime = min(r.MinTime, t), max(r.MaxTime, t)
		r.Samples++
		if r.Samples%samplesPerCheck == 0 && progress.Advance(ctx) != nil {
			return ctx.Err()
		}
	}
	return it.Err()
}

var errSpared = errors.New("found a series that no selector matches")

// sparesSeries reports whether any source has a series in the time range that no selector matches.
// It stops at the first such series, so the cheapest source should come first.
func (d DryRunDelete) sparesSeries(ctx context.Context, sources ...storage.Queryable) (bool, error) {
	for _, source := range sources {
		// A spared series fails at least one matcher of every selector, and thus of the first.
		for _, m := range d.Selectors[0] {
			inverse, err := m.Inverse()
			if err != nil {
				return false, err
			}
			err = d.eachSeries(ctx, source, []*labels.Matcher{inverse}, func(s storage.Series) error {
				if matchesAny(d.Selectors, s.Labels()) {
					return nil
				}
				return errSpared
			})
			if errors.Is(err, errSpared) {
				return true, nil
			}
			if err != nil {
				return false, err
			}
		}
	}
	return false, nil
}

func (d DryRunDelete) eachSeries(ctx context.Context, source storage.Queryable, selector []*labels.Matcher, visit func(storage.Series) error) (err error) {
	q, err := source.Querier(d.Mint, d.Maxt)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	set := q.Select(ctx, true, nil, slices.Clone(selector)...) // Select may reorder the matchers.
	for progress.Advance(ctx) == nil && set.Next() {
		if err := visit(set.At()); err != nil {
			return err
		}
	}
	if err := set.Err(); err != nil {
		return err
	}
	return ctx.Err()
}

func matchesAny(selectors [][]*labels.Matcher, series labels.Labels) bool {
	return slices.ContainsFunc(selectors, func(s []*labels.Matcher) bool { return labels.Selector(s).Matches(series) })
}
