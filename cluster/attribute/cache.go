// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package attribute

import "sync"

// cachedValues is enough for the current values of all members.
const cachedValues = 8

// decodeCache holds the latest decoded values of one attribute, because nodes read attributes far
// more often than those change. A nil cache holds nothing. Safe for concurrent use.
type decodeCache[T any] struct {
	mu     sync.Mutex
	values map[string]T // By their encoding.
}

// decode is like Set.Decode.
func (c *decodeCache[T]) decode(s Set, name string) (value T, found bool, err error) {
	raw, found := s.Values[name]
	if !found {
		return value, false, nil
	}
	if c != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		if value, ok := c.values[string(raw)]; ok {
			return value, true, nil
		}
	}
	decoded := new(T)
	_, err = s.Decode(name, decoded)
	if c != nil && err == nil {
		if c.values == nil || len(c.values) == cachedValues {
			c.values = map[string]T{}
		}
		c.values[string(raw)] = *decoded
	}
	return *decoded, true, err
}
