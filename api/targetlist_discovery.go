// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"slices"
)

// DiscoveryError says why a scrape pool lacks targets on some nodes.
type DiscoveryError struct {
	ScrapePool string   `json:"scrapePool"`
	Error      string   `json:"error"`
	Nodes      []string `json:"nodes"`
}

// DiscoveryErrors returns the response data with one node's errors, in the pools that f selects.
func DiscoveryErrors(node string, byPool map[string][]string, f TargetFilter) TargetCounts {
	var c TargetCounts
	for pool, errs := range byPool {
		for _, err := range errs {
			if f.hasPool(pool) {
				c.addError(DiscoveryError{pool, err, []string{node}})
			}
		}
	}
	return c
}

// addError keeps the errors sorted, and joins the nodes of equal ones.
func (c *TargetCounts) addError(e DiscoveryError) {
	i, found := slices.BinarySearchFunc(c.Errors, e, func(a, b DiscoveryError) int {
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
