// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
)

// These limit the deletions of one rule, and of all rules.
const (
	maxDeletions     = 200
	maxDeletionBytes = maxStateBytes / 2
)

// Repair describes how to replace the existing samples that differ from the results.
type Repair struct {
	// Deletes are shell commands. They select only samples that were provably computed from
	// incomplete history, and that a backfill from Start replaces.
	Deletes   []string   `json:"deletes"`
	Decisions []Decision `json:"decisions"`
	Start     int64      `json:"start"`
}

// Decision describes samples that only the operator can tell from data that must be kept.
type Decision struct {
	Text string `json:"text"`
	// Previews are shell commands that show the samples, and delete them without --dry-run.
	Previews []string `json:"previews"`
}

// The texts of the decisions, which follow the name of the rule.
const (
	surplusText = "does not return %d or more stored series of its metric. Keep them if they are raw data, from another rule, or from input that is gone. " +
		"Delete them only if they are from an earlier expression or earlier labels of this rule; no backfill restores them."
	denseText = "differs from samples that are closer together than its interval, so a backfill cannot replace them one by one. " +
		"If the interval has changed and the input is still complete, delete the whole range. " +
		"That includes live results, raw data and results of other rules that match the selector; no backfill restores them."
	unprovenText = "differs from samples of unknown origin. Keep them if they are raw or imported data, from another rule, " +
		"or if part of their input has expired or was deleted. Delete them only if they are from an earlier expression or from wrong input; " +
		"no backfill restores their values."
	derivedText = "reads samples that need a decision. If you delete those, delete these results too."
	partialText = "has %d or more affected series, and the commands list only some of their samples. " +
		"Write a selector that covers all of them, or preview all series of the rule, including live results and raw data."
)

// damage is the part of a rule's results that needs repair.
type damage struct {
	// Times spans the evaluations whose samples are wrong, or may be missing.
	Times          *span     `json:",omitempty"`
	Wrong, Surplus deletions `json:",omitzero"`
	// Each of these leaves the decision about Wrong to the operator.
	Dense, Unproven, ReadsUndecided bool `json:",omitempty"`
	// TrialStart is the presumed start of the backfill that wrote the differing samples, or 0.
	TrialStart int64 `json:",omitempty"`
}

type deletions struct {
	List    []deletion
	Partial bool
	Series  int // The largest number of series at one evaluation.
}

// find returns the index of a deletion that can grow to cover a series, or -1.
func (ds *deletions) find(ls labels.Labels) int {
	return slices.IndexFunc(ds.List, func(d deletion) bool { return !d.Sealed && d.matches(ls) })
}

// deletion selects the samples within a span of the series that have certain labels.
type deletion struct {
	span
	Labels  map[string]string // An empty value matches the series without that label.
	Present []string          `json:",omitempty"` // Labels that must have any value.
	// Sealed is set once a matching sample that must stay has followed, so the span cannot grow.
	Sealed bool
}

// needsDecision reports whether only the operator can decide to delete the samples in Wrong.
func (d *damage) needsDecision() bool { return d.Dense || d.Unproven || d.ReadsUndecided }

func (d *damage) include(t int64) {
	if d.Times == nil {
		d.Times = &span{t, t}
	}
	d.Times.To = t
}

// seal keeps the deletions from growing across samples that have not been compared.
func (d *damage) seal() {
	for _, list := range [][]deletion{d.Wrong.List, d.Surplus.List} {
		for i := range list {
			list[i].Sealed = true
		}
	}
}

func (d *deletion) matches(ls labels.Labels) bool {
	for name, value := range d.Labels {
		if ls.Get(name) != value {
			return false
		}
	}
	return !slices.ContainsFunc(d.Present, func(name string) bool { return !ls.Has(name) })
}

// extend makes the deletions select the samples at r.next of the series in remove. They never
// select the samples since the previous evaluation that the series in keep stand for.
func (s *Slice) extend(ds *deletions, r *ruleState, remove, keep []labels.Labels) {
	ds.Series = max(ds.Series, len(remove))
	for i := range ds.List {
		d := &ds.List[i]
		d.Sealed = d.Sealed || slices.ContainsFunc(keep, d.matches)
	}
	for _, ls := range remove {
		i := ds.find(ls)
		if i >= 0 {
			ds.List[i].To = r.next
			continue
		}
		if ds.Partial {
			continue
		}
		d := r.distinguish(ls, keep)
		encoded, _ := json.Marshal(d) // No field can fail to encode.
		tooMany := len(ds.List) >= maxDeletions
		tooLarge := s.state.Bytes+len(encoded) > maxDeletionBytes
		ds.Partial = tooMany || tooLarge
		if !ds.Partial {
			ds.List = append(ds.List, d)
			s.state.Bytes += len(encoded)
		}
	}
}

// distinguish returns a deletion that selects a series at r.next, but none of the others. It adds few
// labels to those of the rule, so that one deletion covers many series.
func (r *ruleState) distinguish(ls labels.Labels, others []labels.Labels) deletion {
	d := deletion{span: span{r.next, r.next}, Labels: map[string]string{}}
	r.labels.Range(func(l labels.Label) { d.Labels[l.Name] = ls.Get(l.Name) })
	for {
		excludes := map[string]int{} // The number of other series that each label would exclude.
		for _, other := range others {
			if !d.matches(other) {
				continue
			}
			names := other.Map()
			maps.Copy(names, ls.Map())
			for name := range names {
				if ls.Get(name) != other.Get(name) {
					excludes[name]++
				}
			}
		}
		if len(excludes) == 0 {
			return d
		}
		best := slices.MaxFunc(slices.Sorted(maps.Keys(excludes)), func(a, b string) int { return excludes[a] - excludes[b] })
		othersHaveLabel := slices.ContainsFunc(others, func(other labels.Labels) bool { return d.matches(other) && other.Has(best) })
		if othersHaveLabel {
			d.Labels[best] = ls.Get(best)
		} else {
			d.Present = append(d.Present, best)
		}
	}
}

// repair returns the repair for all slices so far, or nil if none is needed.
func (p *Plan) repair(s *State) *Repair {
	repair := &Repair{Start: s.Next, Decisions: []Decision{}}
	var proven []deletion
	for i, r := range p.rules {
		ask := func(text string, list ...deletion) {
			for _, d := range list {
				repair.Start = min(repair.Start, d.From)
			}
			if len(list) > 0 {
				repair.Decisions = append(repair.Decisions, Decision{fmt.Sprintf("rule %q %s", r.name, text), deleteCommands("--dry-run ", list)})
			}
		}
		// A sample in the interval before the first evaluation would keep it from being written.
		firstEvaluation := roundUp(s.Start, r.interval)
		from := max(0, firstEvaluation-r.interval+1)
		whole := deletion{span: span{from, s.Next - 1}, Labels: r.labels.Map()}
		d := s.Damage[i]
		ask(fmt.Sprintf(surplusText, d.Surplus.Series), d.Surplus.List...)
		switch {
		case d.Dense:
			ask(denseText, whole)
		case d.Unproven:
			ask(unprovenText, d.Wrong.List...)
		case d.ReadsUndecided:
			ask(derivedText, d.Wrong.List...)
		default:
			proven = append(proven, d.Wrong.List...)
		}
		omitsWrongSamples := d.Wrong.Partial && !d.Dense // The command for Dense selects all.
		if d.Surplus.Partial || omitsWrongSamples {
			ask(fmt.Sprintf(partialText, max(d.Surplus.Series, d.Wrong.Series)), whole)
		}
		if d.Times != nil {
			repair.Start = min(repair.Start, d.Times.From)
		}
	}
	nothingToRepair := repair.Start == s.Next
	if nothingToRepair {
		return nil
	}
	repair.Deletes = deleteCommands("", proven)
	return repair
}

// deleteCommands returns one command for each time range.
func deleteCommands(flags string, list []deletion) []string {
	commands, bySpan := []string{}, map[span]int{}
	for _, d := range list {
		i, ok := bySpan[d.span]
		if !ok {
			i, bySpan[d.span] = len(commands), len(commands)
			commands = append(commands, "deucalion delete-series "+flags+RangeFlags(d.From, d.To))
		}
		selector := equalMatchers(labels.FromMap(d.Labels))
		for _, name := range d.Present {
			selector = append(selector, labels.MustNewMatcher(labels.MatchNotEqual, name, ""))
		}
		commands[i] += " --match=" + ShellQuote(formatSelector(selector))
	}
	return commands
}

func formatSelector(ms []*labels.Matcher) string {
	var texts []string
	for _, m := range ms {
		texts = append(texts, m.String())
	}
	return "{" + strings.Join(texts, ",") + "}"
}

// RangeFlags returns the flags --start and --end for two times in Unix milliseconds.
func RangeFlags(start, end int64) string {
	exact := func(t int64) string { return time.UnixMilli(t).UTC().Format(time.RFC3339Nano) }
	return "--start=" + exact(start) + " --end=" + exact(end)
}

var plainWord = regexp.MustCompile(`^[\w./:,-]+$`)

// ShellQuote returns text as a single word for a POSIX shell.
func ShellQuote(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
