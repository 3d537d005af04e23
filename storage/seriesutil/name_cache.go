// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

import (
	"sync"

	"github.com/prometheus/prometheus/storage"
)

// maxNameCacheBytes limits a NameCache, which then has room for a few hundred selectors.
const maxNameCacheBytes = 64 << 10

// NameCache holds the label names of the series that selectors match in one memtable or block,
// regardless of their samples. An entry is never outdated, because an index only gains series. The
// zero value is ready for use. Safe for concurrent use.
type NameCache struct {
	mu         sync.Mutex
	bySelector map[string]MatchedNames
	bytes      int
}

// MatchedNames holds the label names of the matching series up to a ref.
type MatchedNames struct {
	Sorted  []string // Shared, so it must not be modified. The index holds the text anyway.
	Through storage.SeriesRef
}

func (n MatchedNames) bytes(selector string) int {
	const entryBytes, stringBytes = 64, 16
	return entryBytes + len(selector) + stringBytes*cap(n.Sorted)
}

// Get returns the entry of a selector, or one that covers no series.
func (c *NameCache) Get(selector string) MatchedNames {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bySelector[selector]
}

// Put sets the entry of a selector, unless it is too large. It evicts random entries to make room.
func (c *NameCache) Put(selector string, names MatchedNames) {
	size := names.bytes(selector)
	if size > maxNameCacheBytes/2 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.bySelector == nil {
		c.bySelector = map[string]MatchedNames{}
	}
	c.removeLocked(selector)
	for other := range c.bySelector {
		if c.bytes+size <= maxNameCacheBytes {
			break
		}
		c.removeLocked(other)
	}
	c.bySelector[selector] = names
	c.bytes += size
}

func (c *NameCache) removeLocked(selector string) {
	if names, ok := c.bySelector[selector]; ok {
		c.bytes -= names.bytes(selector)
		delete(c.bySelector, selector)
	}
}
