// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package kv

import (
	"bytes"
	"maps"
)

// Changes is a set of writes and deletions that are applied atomically. Add to it with the Set and
// Delete methods of a handle; the last change to a key wins. The zero value is an empty set. It is
// not safe for concurrent use, and copies may share their contents.
type Changes struct {
	values map[string][]byte // A nil value deletes its key.
	err    error             // The first error from adding a change.
}

func (c *Changes) put(key string, value []byte) {
	if c.values == nil {
		c.values = map[string][]byte{}
	}
	c.values[key] = value
}

func (c *Changes) fail(err error) {
	if c.err == nil {
		c.err = err
	}
}

// Empty reports whether there is nothing to commit. A set with an encoding error is not empty, so
// that a caller who skips empty sets does not miss the error.
func (c *Changes) Empty() bool { return len(c.values) == 0 && c.err == nil }

// DropUnchanged removes the changes that would have no effect on r: writes of the current value,
// and deletions of absent keys.
func (c *Changes) DropUnchanged(r Reader) {
	maps.DeleteFunc(c.values, func(key string, value []byte) bool { return bytes.Equal(r.Value(key), value) })
}

// Encoded returns the changes in the form of entry.WriteOptions.Values, in which a nil value
// deletes its key. It fails if any change could not be encoded. The caller must not modify the map.
func (c *Changes) Encoded() (map[string][]byte, error) {
	if c.err != nil {
		return nil, c.err
	}
	return c.values, nil
}
