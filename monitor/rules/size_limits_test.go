// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"fmt"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/rules"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage"
)

// Prometheus panics on a label larger than 16 MiB, and with concurrent evaluation it does so in a
// goroutine where the panic cannot be recovered. A rule that produces such a label must fail with
// an explanation, and the other rules must continue.
func TestOversizedLabelsFailOnlyTheirRule(t *testing.T) {
	megabytes := func(n int) string {
		return `{{ $x := printf "%999999s" $labels.i }}` + strings.Repeat("{{ $x }}", n)
	}
	content := fmt.Sprintf(`
  - {record: before, expr: vector(1)}
  - {alert: Label, expr: x > 0, labels: {big: '%s'}}
  - {alert: Annotation, expr: x > 0, annotations: {big: '%s'}}
  - {alert: Smaller, expr: x > 0, annotations: {big: '%s'}}
  - {alert: Together, expr: 'vector(1) or on (i) count_values("i", range)', annotations: {big: '{{ printf "%%999999s" "x" }}'}}
  - {record: joined, expr: 'label_replace(long, "twice", "$1$1", "text", "(.*)")'}
  - {alert: Good, expr: x > 0, annotations: {text: '{{ range query "x" }}{{ .Labels.i }}{{ end }}'}}
  - {alert: Repeated, expr: long, annotations: {text: '{{ $labels.text }} {{ $labels.text }}'}}
  - {record: after, expr: vector(1)}
`, megabytes(17), megabytes(17), megabytes(2))
	// Allows 16 MiB for all alerts of a rule.
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(256 << 20))
	for _, concurrent := range []bool{false, true} {
		t.Run(fmt.Sprintf("concurrent=%t", concurrent), func(t *testing.T) {
			s := newFailoverHarness(t, content)
			s.ruler.opts.ConcurrentEvals, s.ruler.opts.MaxConcurrentEvals = concurrent, 4
			s.failOver()
			s.write(`x{i="1"}`, 0, 1)
			s.write(`x{i="2"}`, 0, 1)
			s.write(`long{text="`+strings.Repeat("x", 600_000)+`"}`, 0, 1)
			for i := range 18 {
				s.write(fmt.Sprintf(`range{i="%d"}`, i), 0, float64(i))
			}
			s.evaluate("g", 0)
			failed := map[string]string{}
			for _, rule := range s.group("g").Rules() {
				if rule.Health() != rules.HealthGood {
					failed[rule.Name()] = rule.LastError().Error()
				}
			}
			require.Len(t, failed, 6, failed)
			require.Contains(t, failed["Label"], `labels or annotations of alert "Label" cannot be built`)
			require.Contains(t, failed["Annotation"], `labels or annotations of alert "Annotation" cannot be built`)
			require.Contains(t, failed["Smaller"], `labels and annotations of alert "Smaller" are too long: more than 1048576 bytes`)
			require.Contains(t, failed["Repeated"], `labels and annotations of alert "Repeated" are too long`)
			require.Contains(t, failed["Together"], `labels and annotations of all alerts of rule "Together" are too long in total`)
			require.Contains(t, failed["joined"], `labels of a result of rule "joined" are too long`)
			require.Len(t, s.live(`ALERTS{alertname="Good"}`, 0), 2)
			require.Len(t, s.live(`{__name__=~"before|after"}`, 0), 2)
			for _, a := range s.alerts() {
				require.Equal(t, "12", a.Annotations.Get("text"))
			}
		})
	}
}

// Prometheus builds a rule's labels when it loads the rule, so an oversized label would crash every
// node that has the same configuration.
func TestOversizedTemplatesAreRejectedOnLoad(t *testing.T) {
	s := newFailoverHarness(t, "  - {record: a, expr: vector(1)}\n")
	long := strings.Repeat("x", storage.MaxLabelBytes)
	for _, content := range []string{
		"groups: [{name: g, rules: [{alert: Big, expr: vector(1), annotations: {text: " + long + "}}]}]",
		"groups: [{name: g, rules: [{alert: Big, expr: vector(1), labels: {text: " + long + "}}]}]",
		"groups: [{name: g, labels: {text: " + long + "}, rules: [{alert: Big, expr: vector(1)}]}]",
	} {
		require.ErrorContains(t, s.load(content), `labels and annotations of rule "Big" in group "g" are too long: more than 1048576 bytes`)
	}
}
