// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage/expiry"
)

const (
	// undoWindow is the documented default. It is not imported, so that a change fails the test.
	undoWindow = 72 * time.Hour
	// blockSpan is the longest time range of a block. The bucket's retention expires whole blocks.
	blockSpan = 2 * day
)

// retentionSettings are the three kinds of retention, as an operator writes them.
type retentionSettings struct {
	local  time.Duration
	bucket time.Duration  // 0 if there is no bucket
	policy *expiry.Policy // nil if there is no policy file
}

func (s retentionSettings) String() string {
	text := fmt.Sprintf("local %s, bucket %s", s.local, s.bucket)
	if s.policy != nil {
		for _, rule := range *s.policy {
			text += fmt.Sprintf(", %v %s", rule.Matchers, rule.Retention)
		}
	}
	return text
}

// keeps returns how long queries must return the samples of a series, and how long they may.
func (s retentionSettings) keeps(ls labels.Labels) (atLeast, atMost time.Duration) {
	if s.policy != nil {
		for _, rule := range *s.policy {
			if matches(ls, rule.Matchers) {
				return rule.Retention, rule.Retention + cutoffLag
			}
		}
	}
	if s.bucket == 0 {
		return s.local, s.local + cutoffLag
	}
	return max(s.local, s.bucket), max(s.local, s.bucket+blockSpan) + cutoffLag
}

// retentionModel predicts which samples survive changes of the retention. A sample may be removed
// only if all settings of the last undoWindow expire it.
type retentionModel struct {
	current  retentionSettings
	replaced []replacedSettings
	// removable has, for each series, the time before which its samples may have been removed.
	removable map[string]int64
}

type replacedSettings struct {
	retentionSettings
	at time.Time
}

// advance accounts for the time that has passed under the current settings.
func (m *retentionModel) advance(series map[string]*seriesModel) {
	m.replaced = slices.DeleteFunc(m.replaced, func(old replacedSettings) bool { return time.Since(old.at) >= undoWindow })
	for key, s := range series {
		longest, _ := m.current.keeps(s.labels)
		for _, old := range m.replaced {
			kept, _ := old.keeps(s.labels)
			longest = max(longest, kept)
		}
		m.removable[key] = max(m.removable[key], time.Now().Add(-longest).UnixMilli())
	}
}

// replace records a change whose rollout began at the given time.
func (m *retentionModel) replace(next retentionSettings, began time.Time) {
	m.replaced = append(m.replaced, replacedSettings{m.current, began})
	m.current = next
}

// check compares the samples that a query has returned for a series with the written ones. newest
// is the time of the cluster's newest sample, which the cutoffs follow.
func (m *retentionModel) check(ls labels.Labels, written, got []sample, newest int64) error {
	atLeast, atMost := m.current.keeps(ls)
	required := max(m.removable[ls.String()], time.Now().Add(-atLeast).UnixMilli())
	for _, x := range since(written, required) {
		if !slices.Contains(got, x) {
			return fmt.Errorf("%s lacks the sample of %s ago", ls, time.Since(time.UnixMilli(x.t)))
		}
	}
	allowed := since(written, newest-atMost.Milliseconds())
	for _, x := range got {
		if !slices.Contains(allowed, x) {
			return fmt.Errorf("%s has an expired or unknown sample of %s ago", ls, time.Since(time.UnixMilli(x.t)))
		}
	}
	return nil
}
