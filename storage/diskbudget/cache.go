// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package diskbudget

// Cache is data on the disk that gives way to any reservation. The Budget holds no lock when it calls
// the functions, but its callers may, so the functions must not wait for the storage or the network.
type Cache struct {
	Bytes func() int64
	// Clear deletes all data that is not in use.
	Clear func()
}

// SetCache registers the cache.
func (b *Budget) SetCache(c Cache) {
	if b != nil {
		b.cache.Store(&c)
	}
}

// AvailableToCache returns the space by which the cache may grow.
func (b *Budget) AvailableToCache() int64 { return max(0, b.measure().available()) }

// ReserveToCache reserves space for growth of the cache, and reports whether it fits. A rejection is
// not recorded, because it postpones nothing.
func (b *Budget) ReserveToCache(bytes int64) (*Reservation, bool) {
	if b == nil {
		return nil, true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if bytes > b.measureLocked().available() {
		return nil, false
	}
	r := &Reservation{budget: b, bytes: bytes}
	b.grantLocked(r)
	return r, true
}

// ClearCacheIfShort clears the cache if flushes and the Raft log need its space. It must be called
// periodically, because they reserve nothing, and neither do other programs.
func (b *Budget) ClearCacheIfShort() {
	if b.cacheBytes() > 0 && b.measure().available() < 0 {
		b.cache.Load().Clear()
	}
}

func (b *Budget) cacheBytes() int64 {
	if b == nil || b.cache.Load() == nil || b.config.Load().paused {
		return 0
	}
	return b.cache.Load().Bytes()
}
