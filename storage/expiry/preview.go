// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package expiry

import (
	"fmt"
	"math"
	"time"

	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// Preview is the effect of a policy, in addition to the deletes and the retention that are already in
// effect.
type Preview struct {
	// Rules ends with the default rule, which stands for the cluster's retention time.
	Rules []Effect `json:"rules"`
	// Limits apply in addition to the rules.
	Limits Limits `json:"limits,omitzero"`
	// Warnings describe rules that are probably mistakes.
	Warnings []string `json:"warnings,omitempty"`
}

// Effect is the data that one rule would remove.
type Effect struct {
	Rule Rule `json:"rule"`
	// Matched is the number of stored series to which the rule applies. It is nil for the default
	// rule, because that count would read every series of every block.
	Matched *int64 `json:"matched_series,omitempty"`
	// Series is the number of series that would lose samples.
	Series int64 `json:"series"`
	// LocalBytes and BucketBytes are the compressed sizes of those samples on one node and in object
	// storage.
	LocalBytes  int64 `json:"local_bytes"`
	BucketBytes int64 `json:"bucket_bytes"`
}

// Hidden describes the samples that a revert of the retention settings would bring back.
type Hidden struct {
	// Until is the end of the undo window of the latest change, in Unix milliseconds.
	Until int64 `json:"until"`
	// Changes describes how the settings were shortened.
	Changes []string `json:"changes,omitempty"`
	// Rules omits the rules that hide nothing.
	Rules []HiddenByRule `json:"rules"`
	// Incomplete is the reason why samples may be missing from the count, if there is one.
	Incomplete string `json:"incomplete,omitempty"`
}

// HiddenByRule is the estimate for one rule of the policy in effect.
type HiddenByRule struct {
	// Match is the selector, or "" for the series that match no rule.
	Match       string `json:"match"`
	Samples     int64  `json:"samples"`
	Series      int64  `json:"series"`
	LocalBytes  int64  `json:"local_bytes"`
	BucketBytes int64  `json:"bucket_bytes"`
	// MinTime and MaxTime enclose the samples, in Unix milliseconds.
	MinTime int64 `json:"min_time"`
	MaxTime int64 `json:"max_time"`
	// RemovedFrom is when the first of the samples can be removed, in Unix milliseconds.
	RemovedFrom int64 `json:"removed_from"`
}

// Total returns the number of samples, and when the first of them can be removed.
func (h *Hidden) Total() (samples, removedFrom int64) {
	removedFrom = h.Until
	for _, r := range h.Rules {
		samples, removedFrom = samples+r.Samples, min(removedFrom, r.RemovedFrom)
	}
	return samples, removedFrom
}

// Range returns the time range that encloses the samples. h must have rules.
func (h *Hidden) Range() (from, to time.Time) {
	mint, maxt := int64(math.MaxInt64), int64(math.MinInt64)
	for _, r := range h.Rules {
		mint, maxt = min(mint, r.MinTime), max(maxt, r.MaxTime)
	}
	return time.UnixMilli(mint).UTC(), time.UnixMilli(maxt).UTC()
}

// Warning returns a sentence for operators, or "" if h is nil or nothing is hidden.
func (h *Hidden) Warning() string {
	if h == nil {
		return ""
	}
	samples, removedFrom := h.Total()
	effect := "may hide samples"
	if samples > 0 {
		from, to := h.Range()
		effect = fmt.Sprintf("hides about %d samples from %s to %s", samples, from.Format(time.RFC3339), to.Format(time.RFC3339))
	} else if h.Incomplete == "" || len(h.Changes) == 0 {
		return ""
	}
	return fmt.Sprintf("a change of the retention %s; revert it before %s to keep them, see `deucalion retention show`",
		effect, timeutil.FormatMillis(removedFrom))
}

// Limits are the retention limits of a node that apply to all series, whatever their rule.
type Limits struct {
	// SizeBytes limits the local blocks. It is 0 if there is no limit.
	SizeBytes int64 `json:"size_bytes,omitempty"`
	// Nodes and Bucket are the longest times for which the nodes and object storage keep a sample, as
	// in a policy file. They are empty without a bucket.
	Nodes  string `json:"nodes,omitempty"`
	Bucket string `json:"bucket,omitempty"`
}

// Describe returns how long the series of a rule are kept under the limits.
func (l Limits) Describe(r Rule) string {
	if r.Retention == Forever && l.SizeBytes > 0 && l.Bucket != foreverText {
		return "size limit"
	}
	return FormatRetention(r.Retention)
}
