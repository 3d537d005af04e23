// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

// unpinnedShare keeps 1/unpinnedShare of the cache for pages that are not pinned.
const unpinnedShare = 4

// Capacity returns the number of pages that the cache can hold, given the free disk space.
func (c *Cache) Capacity() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.capacityLocked()
}

func (c *Cache) capacityLocked() int {
	if c.diskFull {
		return len(c.slots)
	}
	return c.limit()
}

// Contains reports whether all the given pages are cached or being fetched.
func (c *Cache) Contains(o *Object, pages []int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range pages {
		if _, ok := c.slotByKey[o.key(n)]; !ok && c.pending[o.key(n)] == nil {
			return false
		}
	}
	return true
}

// Pin protects the given pages from eviction until unpin is called. They need not be cached yet. It
// pins nothing and returns false if too much of the cache would be pinned.
func (c *Cache) Pin(o *Object, pages []int) (unpin func(), ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	capacity := c.capacityLocked()
	if len(c.pins)+len(pages) > capacity-capacity/unpinnedShare {
		return nil, false
	}
	for _, n := range pages {
		c.pins[o.key(n)]++
	}
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, n := range pages {
			k := o.key(n)
			c.pins[k]--
			if c.pins[k] == 0 {
				delete(c.pins, k)
			}
		}
	}, true
}
