// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package expiry

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"go.yaml.in/yaml/v3"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

const (
	// MaxFileBytes limits the size of a policy file, including its comments.
	MaxFileBytes = 256 << 10
	// maxRules and maxSelectorBytes limit a policy, because the log gets a copy of it every minute
	// and queries evaluate the selectors for each series.
	maxRules         = 100
	maxSelectorBytes = 64 << 10
	// minRetention also catches "6m" written for six months.
	minRetention = time.Hour
)

// ReadFile returns the content of a policy file, without reading more than Parse accepts.
func ReadFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, MaxFileBytes+1))
}

// Parse parses a policy file. A wrong policy destroys data, so it rejects everything that may be a
// mistake: an empty file, unknown or repeated keys, and rules that provably never apply.
func Parse(text []byte) (Policy, error) {
	if len(text) > MaxFileBytes {
		return nil, fmt.Errorf("the file is larger than %d bytes", MaxFileBytes)
	}
	return textfile.ParseYAML(text, parse)
}

// Selectors returns the selectors that Parse may compile, without parsing them. It leaves errors to
// Parse.
func Selectors(text []byte) (selectors []string) {
	if len(text) > MaxFileBytes {
		return nil
	}
	list, _ := textfile.ParseYAML(text, parseDocument)
	for _, node := range list[:min(len(list), maxRules)] {
		if values, err := fields(node, "match", "retention"); err == nil {
			selectors = append(selectors, values[0].Value)
		}
	}
	return selectors
}

func parse(text []byte) (Policy, error) {
	list, err := parseDocument(text)
	if err != nil {
		return nil, err
	}
	if len(list) > maxRules {
		return nil, fmt.Errorf("the policy has %d rules, but the limit is %d", len(list), maxRules)
	}
	var p Policy
	size := 0
	for _, node := range list {
		r, err := parseRule(node)
		if err != nil {
			return nil, err
		}
		if size += len(r.Selector()); size > maxSelectorBytes {
			return nil, errorAt(node, "the selectors are longer than %d bytes in total", maxSelectorBytes)
		}
		if reason := whyUnreachable(r, p, list); reason != "" {
			return nil, errorAt(node, "the rule for %s never applies, because %s", r.Selector(), reason)
		}
		p = append(p, r)
	}
	return p, nil
}

// whyUnreachable returns why r can never apply after the earlier rules, with a remedy, or "" if it
// may apply. nodes are the sources of the earlier rules.
func whyUnreachable(r Rule, earlier Policy, nodes []*yaml.Node) string {
	if name, found := newSelection(r.Matchers).contradiction(); found {
		reason := fmt.Sprintf(`no value of the label %q satisfies all of its matchers; to match one of several values, write =~"a|b"`, name)
		if name == model.MetricNameLabel {
			reason += ", and note that every series has a name"
		}
		return reason
	}
	var lines []string
	for _, i := range earlier.shadowing(r) {
		lines = append(lines, strconv.Itoa(nodes[i].Line))
	}
	const remedy = " all of its series first; put the more specific rule first"
	switch len(lines) {
	case 0:
		return ""
	case 1:
		return "the rule in line " + lines[0] + " matches" + remedy
	}
	return "the rules in lines " + strings.Join(lines, ", ") + " match" + remedy
}

// parseDocument returns the elements of the list "rules".
func parseDocument(text []byte) ([]*yaml.Node, error) {
	const none = `write "rules: []" for a policy without rules`
	root, err := textfile.YAMLRoot(text)
	if errors.Is(err, textfile.ErrDocuments) {
		return nil, err
	}
	if err != nil {
		return nil, fmt.Errorf("%w; indent with spaces, and put selectors in single quotes", err)
	}
	if root == nil {
		return nil, errors.New("the file is empty; " + none)
	}
	values, err := fields(root, "rules")
	if err != nil {
		return nil, err
	}
	if values[0].Kind != yaml.SequenceNode {
		return nil, errorAt(values[0], `"rules" must be a list whose elements start with "- match:"; `+none)
	}
	return values[0].Content, nil
}

// fields returns the values of a mapping that has exactly the given keys.
func fields(node *yaml.Node, keys ...string) ([]*yaml.Node, error) {
	values := make([]*yaml.Node, len(keys))
	if err := fillFields(values, node, keys, map[*yaml.Node]bool{}); err != nil {
		return nil, err
	}
	if i := slices.Index(values, nil); i >= 0 {
		return nil, errorAt(node, "the key %q is missing", keys[i])
	}
	return values, nil
}

// fillFields sets the missing values from a mapping, and then from those that it merges with "<<".
// visited bounds the work, because aliases can repeat a mapping or form a cycle.
func fillFields(values []*yaml.Node, node *yaml.Node, keys []string, visited map[*yaml.Node]bool) error {
	if node = cmp.Or(node.Alias, node); visited[node] {
		return nil
	}
	visited[node] = true
	expected := `"` + strings.Join(keys, `:" and "`) + `:"`
	if node.Kind != yaml.MappingNode {
		return errorAt(node, "expected %s", expected)
	}
	var merged []*yaml.Node
	seen := map[string]bool{}
	for pair := range slices.Chunk(node.Content, 2) {
		key, value := pair[0], pair[1]
		switch i := slices.Index(keys, key.Value); {
		case seen[key.Value]:
			return errorAt(key, "the key %q is repeated", key.Value)
		case key.Tag == "!!merge" && value.Kind == yaml.SequenceNode:
			merged = value.Content
		case key.Tag == "!!merge":
			merged = pair[1:]
		case i < 0:
			return errorAt(key, "unknown key %q, expected %s", key.Value, expected)
		default:
			values[i] = cmp.Or(values[i], value.Alias, value)
		}
		seen[key.Value] = true
	}
	for _, other := range merged {
		if err := fillFields(values, other, keys, visited); err != nil {
			return err
		}
	}
	return nil
}

func parseRule(node *yaml.Node) (Rule, error) {
	r := Rule{Cutoff: NoCutoff}
	values, err := fields(node, "match", "retention")
	if err != nil {
		return r, err
	}
	match, retention := values[0], values[1]
	if match.Kind != yaml.ScalarNode || match.Tag == "!!null" {
		return r, errorAt(match, `"match" must be one selector in single quotes, such as '{job="debug"}'`)
	}
	if r.Matchers, err = parseSelector(match.Value); err != nil {
		return r, errorAt(match, `invalid selector %q, expected one such as '{job="debug"}': %v`, match.Value, err)
	}
	if r.IsDefault() {
		return r, errorAt(match, `the selector is empty; to match all series, write '{__name__=~".+"}' in the last rule`)
	}
	if r.Retention, err = parseRetention(retention.Value); err != nil {
		return r, errorAt(retention, "invalid retention %q, expected a duration such as 12h, 30d or 3y (at most 292y), or %q", retention.Value, foreverText)
	}
	if r.Retention < minRetention {
		return r, errorAt(retention, "the retention %s is below the minimum of %s; m means minutes, and %q means no limit",
			retention.Value, FormatRetention(minRetention), foreverText)
	}
	return r, nil
}

// Warnings returns a message for each retention in a policy file that is valid, but was probably
// meant as months. It skips the parts of the file that Parse rejects.
func Warnings(text []byte) []string {
	var warnings []string
	list, _ := textfile.ParseYAML(text, parseDocument)
	for _, node := range list[:min(len(list), maxRules)] {
		values, err := fields(node, "match", "retention")
		if err != nil {
			continue
		}
		if warning := MonthsWarning(values[1].Value); warning != "" {
			warnings = append(warnings, fmt.Sprintf("line %d: %s", values[1].Line, warning))
		}
	}
	return warnings
}

// yearsAndMinutes matches the durations that also make sense with m for months. Four digits, as in
// 1440m, are too many for that.
var yearsAndMinutes = regexp.MustCompile(`^(?:(\d+)y)?0*([1-9]\d{0,2})m$`)

// MonthsWarning returns a message if a retention was probably meant as months, and "" otherwise. It
// needs the retention as written, because 120m is suspicious and 2h is not.
func MonthsWarning(written string) string {
	hint := MonthsHint(written)
	if hint == "" {
		return ""
	}
	return "the retention " + hint
}

// MonthsHint is like MonthsWarning, for any duration.
func MonthsHint(written string) string {
	parts := yearsAndMinutes.FindStringSubmatch(written)
	read, err := model.ParseDuration(written)
	if parts == nil || err != nil {
		return ""
	}
	years, _ := strconv.Atoi(parts[1]) // 0 if there are none.
	months, _ := strconv.Atoi(parts[2])
	meant := ""
	if years += months / 12; years > 0 {
		meant = fmt.Sprintf("%dy", years)
	}
	if rest := months % 12; rest > 0 {
		meant += fmt.Sprintf("%dd", rest*31) // Too long is the safe direction.
	}
	return fmt.Sprintf("%s is read as %s, because m means minutes; if you meant months, write %s", written, read, meant)
}

func errorAt(node *yaml.Node, format string, args ...any) error {
	return fmt.Errorf("line %d: %s", node.Line, fmt.Sprintf(format, args...))
}
