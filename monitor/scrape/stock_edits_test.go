// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"fmt"
	"slices"
	"strings"
)

// This file has the changes between the responses of TestScrapesMatchPrometheus.

// familyEdit changes a program permanently.
type familyEdit struct {
	name  string
	apply func(*program, dice)
}

func onFamily(edit func(*exposedFamily, dice)) func(*program, dice) {
	return func(p *program, d dice) { edit(oneOf(d, p.families...), d) }
}

func onMetric(edit func(*exposedMetric, dice)) func(*program, dice) {
	return onFamily(func(f *exposedFamily, d dice) {
		if len(f.metrics) > 0 {
			edit(oneOf(d, f.metrics...), d)
		}
	})
}

var familyEdits = []familyEdit{
	{"add family", func(p *program, d dice) { p.families = insertAnywhere(d, p.families, p.newFamily(d)) }},
	{"remove family", func(p *program, d dice) { p.families = removeAny(d, p.families, 2) }},
	{"move family", func(p *program, d dice) { p.families = moveAny(d, p.families) }},
	{"add metric", func(p *program, d dice) {
		f := oneOf(d, p.families...)
		f.metrics = insertAnywhere(d, f.metrics, p.newMetric(d))
	}},
	{"remove metric", onFamily(func(f *exposedFamily, d dice) { f.metrics = removeAny(d, f.metrics, 0) })},
	{"move metric", onFamily(func(f *exposedFamily, d dice) { f.metrics = moveAny(d, f.metrics) })},
	{"change HELP", onFamily(func(f *exposedFamily, d dice) { f.help = oneOf(d, helpTexts...) })},
	{"change TYPE", onFamily(func(f *exposedFamily, d dice) {
		f.declared = oneOf(d, "", f.kind, f.kind, "gauge", "counter", "unknown")
	})},
	{"change UNIT", onFamily(func(f *exposedFamily, _ dice) { f.hasUnit = !f.hasUnit })},
	{"change buckets", onFamily(func(f *exposedFamily, d dice) { f.bounds = oneOf(d, bucketBounds...) })},
	{"reorder labels", onMetric(func(m *exposedMetric, _ dice) { slices.Reverse(m.labels) })},
	{"change timestamp", onMetric(func(m *exposedMetric, d dice) { m.clock = sampleClock(d.IntN(int(sampleClocks))) })},
	{"change exemplar", onMetric(func(m *exposedMetric, d dice) { m.exemplars = d.IntN(3) })},
	{"reset counter", onMetric(func(m *exposedMetric, _ dice) { m.count, m.created = 0, m.created+1000 })},
	{"change schema", onMetric(func(m *exposedMetric, d dice) { m.schema = oneOf[int32](d, -4, 0, 3, 8) })},
}

// lineEdit changes the lines of a text response, which do not yet include # EOF.
type lineEdit struct {
	name  string
	apply func([]string, dice) []string
}

var lineEdits = []lineEdit{
	{"remove line", func(lines []string, d dice) []string { return removeAny(d, lines, 1) }},
	{"move line", func(lines []string, d dice) []string { return moveAny(d, lines) }},
	{"repeat line", func(lines []string, d dice) []string { return insertAnywhere(d, lines, oneOf(d, lines...)) }},
	{"repeat lines", func(lines []string, d dice) []string { return append(lines, lines[d.IntN(len(lines)):]...) }},
	{"shuffle lines", func(lines []string, d dice) []string {
		d.Shuffle(len(lines), func(i, j int) { lines[i], lines[j] = lines[j], lines[i] })
		return lines
	}},
	{"remove comments", func(lines []string, _ dice) []string { return slices.DeleteFunc(lines, isCommentLine) }},
	{"plain comment", insertOneOf(
		"", "\n", " \t", "#", "# A comment.", "#HELP me", "  # Indented.", "# HELPER", "# "+strings.Repeat("long ", 4000),
	)},
	{"stray metadata", insertOneOf("# TYPE stray histogram", "# TYPE stray summary", "# UNIT stray_bytes bytes", "# HELP stray", "# HELP stray ",
		"# HELP stray NUL.\n\x00# TYPE stray gauge")},
	{"odd series", insertOneOf(
		`up 7`, `odd{le="1",quantile="1"} 1`, `odd{} 1`, `odd{a="1",} 1`, `odd { a = "1" } 1`, ` odd 1`, `odd{a=""} 1`, `odd{a="1",a="2"} 1`,
		`{"odd.name","odd.label"="ü"} 1`, `{"odd"} 1`, "odd{a=\"two\nlines\"} 1", "odd{a=\"\x00\"} 1", `odd{__type__="x",__unit__="y"} 1`,
	)},
	{"large labels", insertOneOf(
		`large{a="1",b="1",c="1",d="1",e="1",f="1"} 1`, `large{a_label_with_a_very_long_name="1"} 1`, `large{a="`+strings.Repeat("x", 60)+`"} 1`,
	)},
	{"syntax error", insertOneOf(
		"# EOF", "# TYPE bad nonsense", "# UNIT bad seconds", "# HELP bad \xff", "# TYPE", `bad{a="1"`, `bad{a=1} 1`, `{a="1"} 1`, "bad", "1 1",
		"bad{a=\"\xff\"} 1", "\x00",
	)},
	{"odd value", replaceValue(
		" NaN", " nan", " +Inf", " -inf", " Infinity", " -0", " +1", " 007", " .5", " 5.", " 1e3", " 1E-400", " 999999999999999",
		" 9007199254740993", " 18446744073709551617", " 123456789012345678901234567890",
	)},
	{"odd whitespace", replaceValue("  1", "\t1", " 1 ", " 1\t", " 1\r", "1", " 1  946684800000", " 1 946684800000 ")},
	{"invalid value", replaceValue("", " ", " 0x1p4", " 0X1P-2", " 0x10", " 1_000", " 1e999", " 1x", " --1", " 1\x00", " 1{", " one")},
	{"odd line end", replaceValue(
		" 1 0", " 1 -1", " 1 +1", " 1 1.5", " 1 NaN", " 1 Inf", " 1 0x1p4", " 1 1_0", " 1 9223372036854775807", " 1 9223372036854775808", " 1 2 3",
		" 1 #", " 1 # {", ` 1 # {a="b"}`, ` 1 # {a="b"} 1 x`, " 1 # {} 1",
	)},
	{"families without samples", func(lines []string, d dice) []string {
		var unused []string
		for i := range oneOf(d, 3, 31, 32, 33, 70) {
			unused = append(unused, fmt.Sprintf("# HELP unused_%d Unused.", i), fmt.Sprintf("# TYPE unused_%d %s", i, oneOf(d, familyKinds...)))
		}
		return insertAnywhere(d, lines, unused...)
	}},
	{"many new series", func(lines []string, d dice) []string {
		var added []string
		for i := range oneOf(d, 20, 20, 20, 20, 20, 20, 20, 1500) { // The larger number forces an eviction.
			added = append(added, fmt.Sprintf(`many{n="%d"} 1`, i))
		}
		if len(added) > 1000 {
			added = append(added, "bad")
		}
		return insertAnywhere(d, lines, added...)
	}},
}

func isCommentLine(line string) bool { return strings.HasPrefix(line, "#") }

func insertOneOf(choices ...string) func([]string, dice) []string {
	return func(lines []string, d dice) []string { return insertAnywhere(d, lines, oneOf(d, choices...)) }
}

// replaceValue returns an edit that replaces what follows the series of a line.
func replaceValue(choices ...string) func([]string, dice) []string {
	return func(lines []string, d dice) []string {
		start := d.IntN(len(lines))
		i := slices.IndexFunc(lines[start:], func(line string) bool { return !isCommentLine(line) })
		if i >= 0 {
			series, _, _ := strings.Cut(lines[start+i], " ") // No label of a program has a space.
			lines[start+i] = series + oneOf(d, choices...)
		}
		return lines
	}
}

func insertAnywhere[T any](d dice, list []T, items ...T) []T {
	return slices.Insert(list, d.IntN(len(list)+1), items...)
}

func removeAny[T any](d dice, list []T, minLength int) []T {
	if len(list) <= minLength {
		return list
	}
	i := d.IntN(len(list))
	return slices.Delete(list, i, i+1)
}

func moveAny[T any](d dice, list []T) []T {
	if len(list) == 0 {
		return list
	}
	i := d.IntN(len(list))
	item := list[i]
	return insertAnywhere(d, slices.Delete(list, i, i+1), item)
}
