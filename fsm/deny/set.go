// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package deny

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage/selectorset"
)

// Active is a rule in force on this node.
type Active struct {
	Rule
	compiled Compiled
	denied   atomic.Uint64
}

// Count records that the rule has denied n samples or queries.
func (a *Active) Count(n int) { a.denied.Add(uint64(n)) }

// Denied returns the number of samples or queries that the rule has denied on this node.
func (a *Active) Denied() uint64 { return a.denied.Load() }

// HasTarget reports whether t is the rule's target, or its query in another layout.
func (a *Active) HasTarget(t Target) bool {
	if a.Query != "" && t.Query != "" {
		return a.compiled.pattern.MatchString(t.Query)
	}
	return a.Target == t
}

// Refuse counts a query, and returns the error for its client.
func (a *Active) Refuse() error {
	a.Count(1)
	text := fmt.Sprintf("query refused by deny rule %s until %s", a.ID, a.Expires.UTC().Format(time.RFC3339))
	if a.Reason == "" {
		return fmt.Errorf("%s; ask an administrator", text)
	}
	return fmt.Errorf("%s: %q", text, a.Reason)
}

// Set holds the rules that are in force at one time. It is immutable.
type Set struct {
	// Rules holds all rules, and ForSamples those with a selector, oldest first.
	Rules, ForSamples []*Active
	// Generation distinguishes the sets of a List. It is never 0.
	Generation uint32

	selectors *selectorset.Set // Parallel to ForSamples.
	changed   <-chan struct{}  // Closed once the stored rules differ.
	// The set is valid from the latest past expiry until the next one. A zero time sets no limit.
	from, until time.Time
}

func (s *Set) isCurrent() bool {
	select {
	case <-s.changed:
		return false
	default:
	}
	if s.from.IsZero() && s.until.IsZero() {
		return true
	}
	now := time.Now()
	return !now.Before(s.from) && (s.until.IsZero() || now.Before(s.until))
}

// MatchSeries returns the index in ForSamples of the first rule that matches a series, or -1.
func (s *Set) MatchSeries(ls labels.Labels) int { return s.selectors.First(ls) }

// MatchQuery returns the first rule that refuses a client's read, or nil. See Compiled.MatchesQuery.
func (s *Set) MatchQuery(kind, text, dashboard string) *Active {
	for _, a := range s.Rules {
		if a.compiled.MatchesQuery(kind, text, dashboard) {
			return a
		}
	}
	return nil
}
