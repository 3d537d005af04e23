// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package targets

import (
	"cmp"
	"slices"
)

// discoveryError says why a scrape pool lacks targets on some nodes.
type discoveryError struct {
	ScrapePool string   `json:"scrapePool"`
	Error      string   `json:"error"`
	Nodes      []string `json:"nodes"`
}

// discoveryErrors returns the response data with one node's errors, in the pools that f selects.
func discoveryErrors(node string, byPool map[string][]string, f targetFilter) targetCounts {
	var c targetCounts
	for pool, errs := range byPool {
		for _, err := range errs {
			if f.hasPool(pool) {
				c.addError(discoveryError{pool, err, []string{node}})
			}
		}
	}
	return c
}

// addError keeps the errors sorted, and joins the nodes of equal ones.
func (c *targetCounts) addError(e discoveryError) {
	i, found := slices.BinarySearchFunc(c.Errors, e, func(a, b discoveryError) int {
		return cmp.Or(cmp.Compare(a.ScrapePool, b.ScrapePool), cmp.Compare(a.Error, b.Error))
	})
	if !found {
		c.Errors = slices.Insert(c.Errors, i, e)
		return
	}
	nodes := slices.Concat(c.Errors[i].Nodes, e.Nodes)
	slices.Sort(nodes)
	c.Errors[i].Nodes = slices.Compact(nodes)
}
