// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package syntax_test

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"

	"github.com/grafana/regexp"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/query/syntax"
)

// alternatives joins n copies of format, each with its number.
func alternatives(n int, format string) string {
	var all []string
	for i := range n {
		all = append(all, fmt.Sprintf(format, i))
	}
	return strings.Join(all, "|")
}

func selector(pattern string) string { return "a{b=~" + strconv.Quote(pattern) + "}" }

func TestExpandingRegexpsAreRejected(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(400 << 20))
	repeats := strings.Repeat("a{1000}", 3000)
	medium := selector(strings.Repeat("a{1000}", 100))
	require.NoError(t, syntax.CheckExpansion(medium))
	for name, text := range map[string]string{
		"repeats":           selector(repeats),
		"nested repeats":    selector(strings.Repeat("((a{10}){10}){10}", 1000)),
		"long repeated":     selector("(" + strings.Repeat("a", 3000) + "){1000}"),
		"optional":          selector(strings.Repeat(".{0,1000}", 300)),
		"classes":           selector(strings.Repeat(`\pL`, 20_000)),
		"repeated classes":  strings.Repeat(selector(`\pL{990}`)+" or ", 50) + "a",
		"sets":              selector(alternatives(5000, "%d[a-p][a-p]")),
		"long sets":         strings.Repeat(selector("[a-p][a-p]"+strings.Repeat("x", 100_000))+" or ", 3) + "a",
		"groups":            selector(strings.Repeat("(a?)", 20_000)),
		"sum":               strings.Repeat(medium+" or ", 10) + "a",
		"negated":           `a{b!~'` + repeats + `'}`,
		"escaped":           `a{b=~"` + strings.Repeat(`a\x7b1000\u007d`, 3000) + `"}`,
		"after a comment":   "a # it's\n" + `{c="\"", b=~ # =` + "\n`" + repeats + "`}",
		"argument":          `label_replace(a, "b", "", "c", (("` + repeats + `")))`,
		"valid if enclosed": `label_replace(a, "b", "", "c", "a)(` + repeats + `")`,
	} {
		require.ErrorContains(t, syntax.CheckExpansion(text), "they would expand to more than 100 MiB", name)
	}
}

func TestSlowRegexpsAreRejectedWithAnyMemory(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(64 << 30))
	for name, text := range map[string]string{
		"folded ranges": selector("(?i)" + strings.Repeat(`[B-\x{1e942}]`, 1000)),
		"wide classes":  selector(strings.Repeat(`\S`, 1000)),
		"sum":           strings.Repeat(selector(`[^/]+`)+" or ", 1000) + "a",
	} {
		require.ErrorContains(t, syntax.CheckExpansion(text), "more than 800 wide character classes", name)
	}
}

func TestOrdinaryRegexpsAreAccepted(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(400 << 20))
	hosts := "(" + alternatives(4000, `ip-10-0-%d\.eu-west-1\.compute\.internal:9100`) + ")"
	for name, text := range map[string]string{
		"variable":           strings.Repeat(selector(hosts)+" or ", 8) + "a",
		"variable in a text": strings.Repeat(selector(hosts+`(:\d{1,5})?`)+" or ", 8) + "a",
		"any case":           selector("(?i)" + hosts + "-[a-z]+"),
		"groups":             selector(alternatives(10_000, "(host-%d)")),
		"pods":               selector(alternatives(3000, "service-%d-[a-z0-9]{8,10}-[a-z0-9]{5}")),
		"paths":              selector(alternatives(500, "/api/v%d/[^/]+")),
		"longest":            selector(strings.Repeat("a.", syntax.MaxRegexpLength()/2-3) + "[a-z]"),
		"many selectors":     strings.Repeat(selector(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)+" or ", 3000) + "a",
		"letters":            selector(`[\pL\pN_]{1,255}`),
		"no pattern":         `a{b="` + strings.Repeat("a{1000}", 3000) + `"} # "` + strings.Repeat("a{1000}", 3000) + `"`,
		"invalid":            `a{b=~"(a{1001}", c=~"[`,
	} {
		require.NoError(t, syntax.CheckExpansion(text), name)
	}
}

func allocatedBy(f func()) int64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int64(after.TotalAlloc - before.TotalAlloc)
}

// The estimate must stay close to what compiling and matching allocate, including their garbage.
func TestExpansionCoversAllocations(t *testing.T) {
	for _, pattern := range []string{
		strings.Repeat("a{1000}", 50),
		strings.Repeat("a{0,1000}", 20),
		strings.Repeat("(?:a|bc){1000}", 10),
		strings.Repeat(`\pL`, 1100),
		strings.Repeat(`(?i)\p{Ll}`, 1100),
		`\pL{990}`,
		alternatives(200, "%d[a-p][a-p]"),
		"[a-p][a-p]" + strings.Repeat("x", 10_000),
		strings.Repeat("(a?)", 1000),
	} {
		var matcher, plain syntax.Expansion
		matcher.AddMatcher(pattern)
		plain.AddPattern(pattern)
		ofLength := int64(len(pattern)) * 512
		byMatcher := allocatedBy(func() { labels.MustNewMatcher(labels.MatchRegexp, "a", pattern).Matches("aaa") })
		byPlain := allocatedBy(func() { regexp.MustCompile("^(?s:" + pattern + ")$").FindStringSubmatchIndex("aaa") })
		t.Logf("%.20s: matcher %d of %d KiB, plain %d of %d KiB", pattern, byMatcher>>10, matcher.Bytes()>>10, byPlain>>10, plain.Bytes()>>10)
		require.Less(t, byMatcher, 2*(matcher.Bytes()+ofLength), "%.20s", pattern)
		require.Less(t, byPlain, 2*(plain.Bytes()+ofLength), "%.20s", pattern)
	}
}
