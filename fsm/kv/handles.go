// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package kv

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// registered maps each name in registry.go to whether it is a prefix.
var registered = map[string]bool{}

func register(name string, isPrefix bool) string {
	if _, ok := registered[name]; ok {
		panic("kv: " + name + " is registered twice")
	}
	registered[name] = isPrefix
	return name
}

// mustBeRegistered rejects the zero value of a handle, which is the only unregistered handle that
// another package can construct.
func mustBeRegistered(name string) string {
	if name == "" {
		panic("kv: handle is not from the registry")
	}
	return name
}

// Key is a handle for a single value of type T.
type Key[T any] struct {
	name  string
	codec Codec[T]
}

func newKey[T any](name string, codec Codec[T]) Key[T] { return Key[T]{register(name, false), codec} }

// Name returns the key as it is stored.
func (k Key[T]) Name() string { return mustBeRegistered(k.name) }

// Exists reports whether the key exists, without decoding its value.
func (k Key[T]) Exists(r Reader) bool { return r.Value(k.Name()) != nil }

// Get returns the value and whether the key exists. An absent key is not an error. If the key
// exists but cannot be decoded, Get returns the zero value, true and an error that names the key.
func (k Key[T]) Get(r Reader) (value T, found bool, err error) {
	encoded := r.Value(k.Name())
	if encoded == nil {
		return value, false, nil
	}
	decoded, err := k.codec.Decode(encoded)
	if err != nil {
		return value, true, fmt.Errorf("decode %s: %w", k.name, err)
	}
	return decoded, true, nil
}

// Set adds a write of value to c. If the value cannot be encoded, committing c fails.
func (k Key[T]) Set(c *Changes, value T) {
	name := k.Name()
	encoded, err := k.codec.Encode(value)
	if err != nil {
		c.fail(fmt.Errorf("encode %s: %w", name, err))
		return
	}
	c.put(name, encoded)
}

// Delete adds a deletion of the key to c.
func (k Key[T]) Delete(c *Changes) { c.put(k.Name(), nil) }

// Map is a handle for a set of values of type T. Each is stored under the map's prefix followed by
// an ID.
type Map[T any] struct {
	prefix string
	codec  Codec[T]
}

func newMap[T any](prefix string, codec Codec[T]) Map[T] {
	return Map[T]{register(prefix, true), codec}
}

// Encode returns value as it is stored.
func (k Key[T]) Encode(value T) ([]byte, error) { return k.codec.Encode(value) }

// HexID formats a number as an ID of 16 hexadecimal digits, so that IDs sort in numeric order.
func HexID(n uint64) string {
	var b [8]byte
	binary.BigEndian.PutUint64(b[:], n)
	return hex.EncodeToString(b[:])
}

// Prefix returns the prefix of the map's keys as it is stored.
func (m Map[T]) Prefix() string { return mustBeRegistered(m.prefix) }

// Key returns the handle for the value with the given ID.
func (m Map[T]) Key(id string) Key[T] { return Key[T]{m.Prefix() + id, m.codec} }

// Get returns the value with the given ID. See Key.Get for the results.
func (m Map[T]) Get(r Reader, id string) (value T, found bool, err error) { return m.Key(id).Get(r) }

// Set adds a write of the value with the given ID to c.
func (m Map[T]) Set(c *Changes, id string, value T) { m.Key(id).Set(c, value) }

// Delete adds a deletion of the value with the given ID to c.
func (m Map[T]) Delete(c *Changes, id string) { m.Key(id).Delete(c) }

// Item is an element of a Map.
type Item[T any] struct {
	ID    string
	Value T
	Err   error // Set if the value cannot be decoded; Value is then zero.
}

// List returns a consistent view of all elements, sorted by ID.
func (m Map[T]) List(r Reader) []Item[T] {
	snapshot := Snapshot(r.Values(m.Prefix()))
	items := make([]Item[T], 0, len(snapshot))
	for _, id := range m.sortedIDs(snapshot) {
		value, _, err := m.Get(snapshot, id)
		items = append(items, Item[T]{ID: id, Value: value, Err: err})
	}
	return items
}

// IDs returns the sorted IDs of all elements, without decoding their values.
func (m Map[T]) IDs(r Reader) []string { return m.sortedIDs(r.Values(m.Prefix())) }

func (m Map[T]) sortedIDs(values map[string][]byte) []string {
	ids := slices.Sorted(maps.Keys(values))
	for i, key := range ids {
		ids[i] = key[len(m.prefix):]
	}
	return ids
}

// Namespace is a prefix that several registered handles share.
type Namespace struct{ prefix string }

// Prefix returns the prefix as it is stored.
func (n Namespace) Prefix() string { return mustBeRegistered(n.prefix) }

// Snapshot returns a consistent view of all values in the namespace. Use it to read several
// handles as of the same log index.
func (n Namespace) Snapshot(r Reader) Snapshot { return r.Values(n.Prefix()) }

// SetEncoded adds writes of already encoded values, indexed by their full keys, to c. A nil value
// deletes its key. If a key is outside the namespace, committing c fails.
func (n Namespace) SetEncoded(c *Changes, values map[string][]byte) {
	for key, value := range values {
		if strings.HasPrefix(key, n.Prefix()) {
			c.put(key, value)
		} else {
			c.fail(fmt.Errorf("key %q is outside the namespace %s", key, n.prefix))
		}
	}
}
