// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"encoding/json"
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

// Repair describes how to replace the samples of earlier backfills that differ from the results.
type Repair struct {
	// Deletes are shell commands. They select only samples that a backfill from Start replaces.
	Deletes []string `json:"deletes"`
	// Surplus are shell commands that delete series which the rules no longer return. An earlier
	// expression may have recorded them, but so may an unknown rule, or input that is gone.
	Surplus []string `json:"surplus"`
	Start   int64    `json:"start"`
	// Partial is set if there were too many deletes. The repeated backfill reports the next ones.
	Partial bool `json:"partial"`
}

// damage is the part of a rule's results that needs repair.
type damage struct {
	// Times spans the evaluations whose samples are wrong, or may be missing.
	Times          *span     `json:",omitempty"`
	Wrong, Surplus deletions `json:",omitzero"`
}

type deletions struct {
	List    []deletion
	Partial bool
}

// deletion selects the samples within a span of the series that have certain labels.
type deletion struct {
	span
	Labels map[string]string // An empty value matches the series without that label.
	// Sealed is set once a matching sample that must stay has followed, so the span cannot grow.
	Sealed bool
}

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
	return true
}

// extend makes the deletions select the samples at r.next of the series in remove. They never
// select the samples since the previous evaluation that the series in keep stand for.
func (s *Slice) extend(ds *deletions, r *ruleState, remove, keep []labels.Labels) {
	for i := range ds.List {
		d := &ds.List[i]
		d.Sealed = d.Sealed || slices.ContainsFunc(keep, d.matches)
	}
	for _, ls := range remove {
		i := slices.IndexFunc(ds.List, func(d deletion) bool { return !d.Sealed && d.matches(ls) })
		if i >= 0 {
			ds.List[i].To = r.next
			continue
		}
		if ds.Partial {
			continue
		}
		d := deletion{span: span{r.next, r.next}, Labels: r.distinguish(ls, keep)}
		encoded, _ := json.Marshal(d) // No field can fail to encode.
		ds.Partial = len(ds.List) >= maxDeletions || s.state.Bytes+len(encoded) > maxDeletionBytes
		if !ds.Partial {
			ds.List = append(ds.List, d)
			s.state.Bytes += len(encoded)
		}
	}
}

// distinguish returns labels that select a result of r, but none of the other series. It adds few
// labels to those of the rule, so that one deletion covers many series.
func (r *rule) distinguish(ls labels.Labels, others []labels.Labels) map[string]string {
	d := deletion{Labels: r.labels.Map()}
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
			return d.Labels
		}
		best := slices.MaxFunc(slices.Sorted(maps.Keys(excludes)), func(a, b string) int { return excludes[a] - excludes[b] })
		d.Labels[best] = ls.Get(best)
	}
}

// repair returns the repair for all slices so far, or nil if none is needed.
func (s State) repair() *Repair {
	repair := &Repair{Start: s.Next}
	var wrong, surplus []deletion
	for _, d := range s.Damage {
		wrong, surplus = append(wrong, d.Wrong.List...), append(surplus, d.Surplus.List...)
		repair.Partial = repair.Partial || d.Wrong.Partial || d.Surplus.Partial
		if d.Times != nil {
			repair.Start = min(repair.Start, d.Times.From)
		}
	}
	for _, d := range surplus {
		repair.Start = min(repair.Start, d.From)
	}
	if repair.Start == s.Next {
		return nil
	}
	repair.Deletes, repair.Surplus = deleteCommands(wrong), deleteCommands(surplus)
	return repair
}

// deleteCommands returns one command for each time range.
func deleteCommands(list []deletion) []string {
	commands, bySpan := []string{}, map[span]int{}
	for _, d := range list {
		i, ok := bySpan[d.span]
		if !ok {
			i, bySpan[d.span] = len(commands), len(commands)
			commands = append(commands, "deucalion delete-series "+RangeFlags(d.From, d.To))
		}
		commands[i] += " --match=" + ShellQuote(formatSelector(equalMatchers(labels.FromMap(d.Labels))))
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
