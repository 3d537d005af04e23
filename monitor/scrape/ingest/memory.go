// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import "slices"

// Size estimates the heap bytes of a cache. It includes what the cache shares with other caches,
// because that depends on the other targets.
type Size struct {
	Series   int64 // The series that are stored, which must be cached for their stale markers.
	Dropped  int64 // The series that relabeling drops, which are cached only to save CPU time.
	Metadata int64
	// Skipped is what the dropped series of the latest scrape would add without SkipDropped.
	Skipped int64

	Kept int // The number of series that are not dropped.
}

// Size returns the current size, even during a scrape.
func (c *Cache) Size() Size { return c.size }

func (s *Size) add(key string, x *series) {
	bytes := int64(lineBytes + len(key))
	switch {
	case key == "":
		s.Metadata += bytes
	case x.labels.IsEmpty():
		s.Dropped += bytes
	case x.stored:
		s.Series += bytes
		s.Kept++
	default:
		s.Series += bytes + int64(x.labels.ByteSize())
		s.Kept++
	}
}

// setLayout replaces the layout and the series, between scrapes.
func (c *Cache) setLayout(l *layout, all []series) {
	c.layout.Store(l)
	c.series, c.shared = all, false
	c.size = Size{Metadata: l.metadataBytes, Skipped: c.size.Skipped}
	c.unstored = 0
	for i := range all {
		c.size.add(l.lines[i].key, &all[i])
		if !all[i].stored && !all[i].labels.IsEmpty() {
			c.unstored++
		}
	}
}

// SkipDropped sets whether the series that relabeling drops stay out of the cache. It may be called
// during a scrape. The end of a scrape removes those that are cached.
func (c *Cache) SkipDropped(skip bool) { c.skipDropped = skip }

// ForgetMetadata removes the metadata until the next scrape. It must be called between scrapes.
func (c *Cache) ForgetMetadata() {
	var lines []line
	var all []series
	for i, l := range c.layout.Load().lines {
		if l.key != "" {
			lines = append(lines, line{key: l.key})
			all = append(all, c.series[i])
		}
	}
	c.absent = nil
	c.setLayout(newLayout(slices.Clone(lines), nil), slices.Clone(all))
}

// shareMemory frees the memory that the cache does not need for itself. isStable says whether the last
// scrape has kept the layout.
func (c *Cache) shareMemory(isStable bool) {
	// A follower stores new series a moment after the commit, so this may take several scrapes.
	for i := 0; c.unstored > 0 && i < len(c.series); i++ {
		x := &c.series[i]
		if !x.stored && !x.labels.IsEmpty() && c.shareLabels(x) {
			c.size.Series -= int64(x.labels.ByteSize())
			c.unstored--
		}
	}

	// This bounds the cost for each added line.
	const changedDivisor = 16
	hasManyNew := c.unshared > len(c.series)/changedDivisor
	if hasManyNew || isStable && !c.shared {
		c.layout.Store(c.all.layouts.share(c.layout.Load(), hasManyNew))
		c.shared = true
	}
	if hasManyNew {
		c.unshared = 0
	}
}

// shareLabels replaces the labels of x with the storage's copy, and reports whether there is one.
func (c *Cache) shareLabels(x *series) bool {
	stored, found := c.all.storedLabels(x.labels)
	if found {
		x.labels, x.stored = stored, true
	}
	return found
}
