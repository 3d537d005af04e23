// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package parity_test

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A difference excuses the facts that only one side has.
type difference struct {
	reason string // How the sides differ, and why.
	window string // If set, the difference exists only with this out-of-order window.
	// cluster and prometheus are regular expressions for whole facts that only that side has. In them,
	// "{}" stands for any labels, "SENT" for any endpoint, and "ANY" for an endpoint or "stored".
	cluster, prometheus []string
}

var abbreviations = strings.NewReplacer("{}", `\{\S*\}`, "SENT", `v[12]\S*`, "ANY", `(stored|v[12]\S*)`)

func compare(t *testing.T, window string, cluster, prometheus facts) {
	// A script that neither side can parse would otherwise pass.
	for _, s := range scripts {
		firstScrape := fmt.Sprintf(`stored %s scrape_samples_scraped{instance="%[1]s.test:80",site="test"} 0@0`, s.job)
		assert.False(t, prometheus[firstScrape], "Prometheus finds no samples in the script %s", s.job)
	}
	extra, missing := cluster.without(prometheus), prometheus.without(cluster)
	t.Logf("Prometheus has %d facts; the cluster lacks %d, and has %d others", len(prometheus), len(missing), len(extra))
	require.Greater(t, len(prometheus), len(scripts)*steps*len(recorderOptions), "facts of Prometheus")
	for _, d := range differences {
		if d.window == "" || d.window == window {
			t.Log(d.reason)
			extra, missing = excuse(t, extra, d.cluster), excuse(t, missing, d.prometheus)
		}
	}
	for _, fact := range extra {
		t.Errorf("only the cluster: %s", fact)
	}
	for _, fact := range missing {
		t.Errorf("only Prometheus: %s", fact)
	}
}

// without returns the sorted facts that are not in other.
func (f facts) without(other facts) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(f)), func(fact string) bool { return other[fact] })
}

// excuse removes the facts that match a pattern. An unused pattern is no failure, because some
// differences depend on the order of the scrapes and rule groups.
func excuse(t *testing.T, facts, patterns []string) []string {
	for _, pattern := range patterns {
		before := len(facts)
		facts = slices.DeleteFunc(facts, regexp.MustCompile("^(?:"+abbreviations.Replace(pattern)+")$").MatchString)
		t.Logf("%d facts match %s", before-len(facts), pattern)
	}
	return facts
}
