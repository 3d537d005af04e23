// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usage

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/panics"
)

const (
	maxPatternBytes = 4 << 20
	// matcherOverhead is the memory of one matcher of a pattern, excluding its text.
	matcherOverhead = 128
	// arbitraryName is matched only by expressions such as .+ that do not aim at certain metrics.
	arbitraryName = "zq_xj"
)

// pattern is a selector whose metrics must be looked up in the storage.
type pattern struct {
	matchers []labels.Matcher // not compiled, because a compiled expression can be large
	bytes    int
	mint     int64 // the earliest time that was read
	last     int64
	// uses counts the reads, and resolved is its value at the last lookup.
	uses, resolved uint64
}

// RecordLookup records a request for the labels of series, such as that of a dashboard variable. It
// ignores a selector that does not aim at certain metrics, because autocompletion and backups would
// otherwise use all metrics.
func (t *Tracker) RecordLookup(selector []*labels.Matcher) {
	if t != nil && !isPreview(selector) {
		t.recordByName(selector, t.now())
	}
}

// RecordSelect records a call of storage.Querier.Select. hints may be nil.
func (t *Tracker) RecordSelect(mint int64, hints *storage.SelectHints, selector []*labels.Matcher) {
	if t == nil || isPreview(selector) {
		return
	}
	now := t.now()
	// Prometheus names a function only if no operator stands between it and the selector.
	isLookup := hints != nil && (hints.Func == "series" || onlyCounts(hints.Func))
	if !t.recordByName(selector, now) && !isLookup {
		t.recordPattern(selector, mint, now)
	}
}

// recordByName records a selector that aims at certain metric names, and reports whether it does.
// It ignores the other labels, because an alert on errors{code="500"} needs its metric before the
// first error.
func (t *Tracker) recordByName(selector []*labels.Matcher, now int64) bool {
	isNarrow := false
	for _, m := range selector {
		switch {
		case m.Name != model.MetricNameLabel:
		case m.Type == labels.MatchEqual:
			t.recordNames(now, m.Value)
			return true
		case m.Type == labels.MatchRegexp:
			if names := m.SetMatches(); len(names) > 0 {
				t.recordNames(now, names...)
				return true
			}
			isNarrow = isNarrow || isNamePattern(m)
		}
	}
	if isNarrow {
		t.recordPattern(nameMatchers(selector), math.MinInt64, now)
	}
	return isNarrow
}

func nameMatchers(selector []*labels.Matcher) []*labels.Matcher {
	return slices.DeleteFunc(slices.Clone(selector), func(m *labels.Matcher) bool { return m.Name != model.MetricNameLabel })
}

func (t *Tracker) recordPattern(selector []*labels.Matcher, mint, now int64) {
	key := make([]byte, 0, 256)
	for _, m := range selector {
		key = append(strconv.AppendQuote(key, m.Name), byte(m.Type))
		key = strconv.AppendQuote(key, m.Value)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.patterns[string(key)]
	if p == nil {
		p = &pattern{mint: mint, bytes: 2*len(key) + matcherOverhead*len(selector)}
		if t.patternBytes+p.bytes > maxPatternBytes {
			t.dropResolvedLocked()
		}
		if t.patternBytes+p.bytes > maxPatternBytes {
			t.recordLocked(discardedKey, now)
			return
		}
		for _, m := range selector {
			p.matchers = append(p.matchers, labels.Matcher{Type: m.Type, Name: strings.Clone(m.Name), Value: strings.Clone(m.Value)})
		}
		t.patterns[string(key)] = p
		t.patternBytes += p.bytes
		t.lookupDue.send()
	}
	p.mint, p.last = min(p.mint, mint), max(p.last, now)
	p.uses++
}

func (t *Tracker) dropResolvedLocked() {
	for key, p := range t.patterns {
		if p.resolved == p.uses {
			delete(t.patterns, key)
			t.patternBytes -= p.bytes
		}
	}
}

// resolve records the metrics of new patterns. With repeated, it includes the patterns that have
// been used again since their last lookup.
func (t *Tracker) resolve(ctx context.Context, repeated bool) error {
	pending := map[*pattern]pattern{}
	t.mu.Lock()
	for _, p := range t.patterns {
		if p.resolved == 0 || repeated && p.resolved < p.uses {
			pending[p] = *p
		}
	}
	t.mu.Unlock()
	for p, copied := range pending {
		names, err := t.metricNames(ctx, copied.mint, copied.matchers)
		if err != nil {
			return fmt.Errorf("look up the metrics of a selector: %w", err)
		}
		t.recordNames(copied.last, names...)
		t.mu.Lock()
		p.resolved = max(p.resolved, copied.uses)
		t.mu.Unlock()
	}
	return nil
}

// metricNames returns the metrics that have a matching series on this node at mint or later.
func (t *Tracker) metricNames(ctx context.Context, mint int64, matchers []labels.Matcher) (_ []string, err error) {
	defer panics.AsError(&err) // The matchers are a client's, but no handler is above this call.
	var compiled []*labels.Matcher
	for _, m := range matchers {
		c, err := labels.NewMatcher(m.Type, m.Name, m.Value)
		if err != nil {
			return nil, err
		}
		compiled = append(compiled, c)
	}
	q, err := t.opts.State.Querier(mint, math.MaxInt64)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	values, _, err := q.LabelValues(ctx, model.MetricNameLabel, &storage.LabelHints{}, compiled...)
	names := make([]string, len(values))
	for i, v := range values {
		names[i] = strings.Clone(v) // The values are valid only until the querier is closed.
	}
	return names, errors.Join(err, ctx.Err())
}
