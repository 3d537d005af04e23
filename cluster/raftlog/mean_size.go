// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import "sync"

// meanSize estimates the mean size of the entries in the log. Compacted entries lose their weight,
// because the mean converts the log's size limits into numbers of entries, and months of small entries
// would otherwise let a log of large ones exceed those limits. Safe for concurrent use.
type meanSize struct {
	mu             sync.Mutex
	entries, bytes float64
}

func (m *meanSize) add(entries int, bytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.entries += float64(entries)
	m.bytes += float64(bytes)
}

// limitWeight makes all entries so far count as at most the given number, without changing the mean.
func (m *meanSize) limitWeight(entries uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if limit := float64(entries); limit < m.entries {
		m.entries, m.bytes = limit, m.bytes/m.entries*limit
	}
}

func (m *meanSize) get() (bytes int64, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return max(int64(m.bytes/max(m.entries, 1)), 1), m.entries > 0
}
