// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package expiry defines retention policies, which keep series for different times depending on
// their labels.
//
// A node loads a policy from a file (file.go). Once a majority of the voters has the same one, the
// leader replicates it together with a cutoff for each rule (package cluster/retention). Queries
// hide the samples below the cutoffs, and compactions remove them after the undo window (state.go).
//
// A change of the policy can also delay the rewrites for rules that did not change. The labels of
// expired series can remain in the index of a rewritten local block.
//
// A received sample that the policy has expired is discarded. Its sender gets an error only if the
// sample is also outside the out-of-order window.
//
// A file is rejected if earlier rules provably match all series of a rule. That check must not
// become stricter, because nodes would then fail to start with files that are valid today.
//
// This package deletes nothing. It also has the result of a preview (preview.go), which
// server.Estimator computes. The comment of package cluster/retention lists all parts of retention.
package expiry

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
)

const (
	// Forever is the retention of series that never expire.
	Forever time.Duration = math.MaxInt64
	// NoCutoff is the cutoff of a rule under which no sample has expired.
	NoCutoff int64 = math.MinInt64

	// NoRules takes the place of the hash of a policy without rules.
	NoRules = "none"

	foreverText = "forever"
)

// Rule keeps the series that match a selector for some time.
type Rule struct {
	// Matchers is the selector, in canonical order. It is empty for the default rule.
	Matchers  []*labels.Matcher
	Retention time.Duration
	// Cutoff is the time, in milliseconds, before which the samples have expired.
	Cutoff int64
}

// Policy is an ordered list of rules. The first rule that matches a series applies to it. Series
// that match no rule are left to the cluster's retention. A Policy is immutable, and nil is the
// policy without rules.
type Policy []Rule

// IsDefault reports whether r is the rule that WithDefault adds.
func (r Rule) IsDefault() bool { return len(r.Matchers) == 0 }

// Selector returns the selector in PromQL syntax, or "" for the default rule.
func (r Rule) Selector() string {
	if r.IsDefault() {
		return ""
	}
	texts := make([]string, len(r.Matchers))
	for i, m := range r.Matchers {
		texts[i] = m.String()
	}
	return "{" + strings.Join(texts, ", ") + "}"
}

// Matches reports whether the selector matches a series.
func (r Rule) Matches(ls labels.Labels) bool {
	return !slices.ContainsFunc(r.Matchers, func(m *labels.Matcher) bool { return !m.Matches(ls.Get(m.Name)) })
}

// includes reports whether r is known to match every series that other matches, because other has
// all of its matchers. The state machine depends on the result through Covers, so it must not
// change.
func (r Rule) includes(other Rule) bool {
	return !slices.ContainsFunc(r.Matchers, func(m *labels.Matcher) bool {
		_, found := slices.BinarySearchFunc(other.Matchers, m, compareMatchers)
		return !found
	})
}

func compareMatchers(a, b *labels.Matcher) int {
	return cmp.Or(strings.Compare(a.Name, b.Name), cmp.Compare(a.Type, b.Type), strings.Compare(a.Value, b.Value))
}

// parseSelector returns the matchers of a series selector in canonical order.
func parseSelector(text string) ([]*labels.Matcher, error) {
	matchers, err := parser.NewParser(parser.Options{}).ParseMetricSelector(text)
	slices.SortFunc(matchers, compareMatchers)
	return slices.CompactFunc(matchers, func(a, b *labels.Matcher) bool { return compareMatchers(a, b) == 0 }), err
}

// Find returns the index of the rule that applies to a series, or -1.
func (p Policy) Find(ls labels.Labels) int {
	return slices.IndexFunc(p, func(r Rule) bool { return r.Matches(ls) })
}

// Cutoff returns the time before which the samples of a series have expired.
func (p Policy) Cutoff(ls labels.Labels) int64 {
	i := p.Find(ls)
	if i >= 0 {
		return p[i].Cutoff
	}
	return NoCutoff
}

// HighestCutoff returns the time from which no sample has expired.
func (p Policy) HighestCutoff() int64 {
	highest := NoCutoff
	for _, r := range p {
		highest = max(highest, r.Cutoff)
	}
	return highest
}

// Extend returns a retention time of the cluster that is at least limit, and that drops no sample
// which a rule other than the default keeps. As in flags, 0 means no limit.
func (p Policy) Extend(limit time.Duration) time.Duration {
	limit = max(cmp.Or(limit, Forever), p.longest())
	if limit == Forever {
		return 0
	}
	return limit
}

// longest returns the longest retention of the rules other than the default, or 0.
func (p Policy) longest() (d time.Duration) {
	for _, r := range p {
		if !r.IsDefault() {
			d = max(d, r.Retention)
		}
	}
	return d
}

// WithDefault returns p with a last rule that keeps all other series for limit, if a rule extends
// the cluster's retention time beyond limit. Otherwise that retention already expires them.
func (p Policy) WithDefault(limit time.Duration) Policy {
	if p.Extend(limit) == limit {
		return p
	}
	return append(slices.Clip(p), Rule{Retention: limit, Cutoff: NoCutoff})
}

// WithBucketDefault is like WithDefault for a cluster with a bucket, whose retention is the one that
// rules extend. A rule applies to the nodes too, so the default rule keeps series for the longer of
// the two retention times.
func (p Policy) WithBucketDefault(local, bucket time.Duration) Policy {
	p = p.WithDefault(bucket)
	if p.HasDefault() {
		p[len(p)-1].Retention = max(bucket, cmp.Or(local, Forever))
	}
	return p
}

// HasDefault reports whether WithDefault has added a rule to p.
func (p Policy) HasDefault() bool { return len(p) > 0 && p[len(p)-1].IsDefault() }

// DefaultRetention returns the retention of the default rule, or 0 if there is none.
func (p Policy) DefaultRetention() time.Duration {
	if !p.HasDefault() {
		return 0
	}
	return p[len(p)-1].Retention
}

// At returns p with the cutoffs for the time now, in milliseconds. If now is NoCutoff, nothing has
// expired.
func (p Policy) At(now int64) Policy {
	p = slices.Clone(p)
	for i, r := range p {
		p[i].Cutoff = NoCutoff
		expires := r.Retention != Forever
		underflows := now <= NoCutoff+r.Retention.Milliseconds()
		if expires && !underflows {
			p[i].Cutoff = now - r.Retention.Milliseconds()
		}
	}
	return p
}

// Hash identifies the selectors and retentions, but not the cutoffs. It is "" if there are no
// rules. Nodes of different versions compare it, so it must not change.
func (p Policy) Hash() string {
	if len(p) == 0 {
		return ""
	}
	h := sha256.New()
	for _, r := range p {
		fmt.Fprintf(h, "%d %d\n", len(r.Matchers), r.Retention)
		for _, m := range r.Matchers {
			fmt.Fprintf(h, "%d %x %x\n", m.Type, m.Name, m.Value)
		}
	}
	return fmt.Sprintf("%x", h.Sum(nil)[:8])
}

// Name returns a hash for display.
func Name(hash string) string { return cmp.Or(hash, NoRules) }

// Covers reports whether every sample that has expired under old has also expired under p. It only
// compares the matchers as text, so it may return false although that is the case.
func (p Policy) Covers(old Policy) bool {
	for i, r := range old {
		if r.Cutoff != NoCutoff && !p.coversRule(r, old[:i]) {
			return false
		}
	}
	return true
}

// coversRule is Covers for the series that match old but none of the earlier rules.
func (p Policy) coversRule(old Rule, earlier Policy) bool {
	for _, r := range p {
		takenByEarlier := slices.ContainsFunc(earlier, func(e Rule) bool { return e.includes(r) })
		keepsLonger := r.Cutoff < old.Cutoff
		switch {
		case takenByEarlier:
		case keepsLonger:
			return false
		case r.includes(old):
			return true
		}
	}
	return false
}

// AgreesOn reports whether the same samples in [from, to) are known to have expired under p and
// under other.
func (p Policy) AgreesOn(other Policy, from, to int64) bool {
	clamp := func(p Policy) Policy {
		p = slices.Clone(p)
		for i := range p {
			p[i].Cutoff = min(p[i].Cutoff, to)
			if p[i].Cutoff <= from {
				p[i].Cutoff = NoCutoff
			}
		}
		return p
	}
	p, other = clamp(p), clamp(other)
	return p.Covers(other) && other.Covers(p)
}

// FormatRetention formats a retention as in a policy file.
func FormatRetention(d time.Duration) string {
	if d == Forever {
		return foreverText
	}
	return model.Duration(d).String()
}

func parseRetention(text string) (time.Duration, error) {
	if text == foreverText {
		return Forever, nil
	}
	d, err := model.ParseDuration(text)
	return time.Duration(d), err
}

// ruleJSON is the form of a Rule in the API, in backups and in calls between nodes.
type ruleJSON struct {
	Match     string `json:"match"`
	Retention string `json:"retention"`
	Cutoff    *int64 `json:"cutoff,omitempty"`
}

// MarshalJSON implements json.Marshaler.
func (r Rule) MarshalJSON() ([]byte, error) {
	x := ruleJSON{Match: r.Selector(), Retention: FormatRetention(r.Retention)}
	if r.Cutoff != NoCutoff {
		x.Cutoff = &r.Cutoff
	}
	return json.Marshal(x)
}

// UnmarshalJSON implements json.Unmarshaler.
func (r *Rule) UnmarshalJSON(text []byte) (err error) {
	var x ruleJSON
	if err := json.Unmarshal(text, &x); err != nil {
		return err
	}
	if *r = (Rule{Cutoff: NoCutoff}); x.Cutoff != nil {
		r.Cutoff = *x.Cutoff
	}
	if r.Retention, err = parseRetention(x.Retention); err == nil && x.Match != "" {
		r.Matchers, err = parseSelector(x.Match)
	}
	return err
}
