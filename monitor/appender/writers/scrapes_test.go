// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package writers

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestIsAhead(t *testing.T) {
	// Each character is one interval: "+" is a success, "-" a failure, and " " no scrape.
	parse := func(intervals string, delay int64) (all []scrape) {
		results := map[rune]result{'+': succeeded, '-': failed}
		for n, c := range intervals {
			if c != ' ' {
				all = append(all, scrape{int64(n)*minute + delay, results[c]})
			}
		}
		return all
	}
	for name, c := range map[string]struct {
		local, cluster string
		want           bool
	}{
		"both scrape":                     {"+++", "+++", false},
		"the cluster has closed its gap":  {"+++", "  +", false},
		"the cluster is still scraping":   {"+++", "++ ", false},
		"the target is down":              {"+--", "+--", false},
		"only the cluster reaches it":     {"---", "+++", false},
		"only the island reaches it":      {"+++", "---", true},
		"the island has reached it once":  {"  +", "+--", true},
		"the island has stopped reaching": {"++-", "---", true},
		"the cluster has stopped":         {"+++", "+  ", true},
	} {
		require.Equal(t, c.want, testTarget.isAhead(parse(c.local, 1000), parse(c.cluster, 0)), name)
	}
}
