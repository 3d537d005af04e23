// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package attribute gives types to the values that nodes publish about themselves.
//
// A node publishes two kinds of values, both as JSON under a name that is part of the wire format:
//
//   - A node attribute (Key) is sent to every peer whenever it changes. Nodes use attributes to
//     make decisions, such as which node scrapes a target.
//   - A status field (Field) is computed only when the cluster status is requested.
//
// Both appear in /api/v1/cluster. Reading either returns a Result, which distinguishes a value that
// is present from one that is not reported, stale or undecodable.
//
// Package protocol declares all attributes and status fields.
package attribute

// Publisher publishes node attributes. It is implemented by *raftnode.Reporter.
type Publisher interface {
	PublishAttribute(name string, value func() any)
}

// FieldPublisher publishes status fields. It is implemented by *raftnode.Reporter.
type FieldPublisher interface {
	AddStatusField(name string, value func() any)
}

// Declaration is a Key or a Field with values of type T.
type Declaration[T any] interface {
	Name() string
	Get(node Source) Result[T]
}

// Key identifies a node attribute with values of type T.
type Key[T any] struct {
	name  string
	cache *decodeCache[T]
}

// NewKey returns the key of a node attribute. Nodes of other versions read the attribute too, so
// neither the name nor the JSON encoding of T may change once released.
func NewKey[T any](name string) Key[T] { return Key[T]{name, &decodeCache[T]{}} }

// Name returns the name of the attribute on the wire.
func (k Key[T]) Name() string { return k.name }

// Publish makes value the source of this node's attribute. The function is called for every poll,
// so it must be cheap and safe for concurrent use. A value that encodes as JSON null, such as a nil
// pointer, is not reported.
func (k Key[T]) Publish(p Publisher, value func() T) {
	p.PublishAttribute(k.name, func() any { return value() })
}

// PublishOptional is like Publish, but the attribute is not reported while value returns false.
func (k Key[T]) PublishOptional(p Publisher, value func() (T, bool)) {
	p.PublishAttribute(k.name, nilIfAbsent(value))
}

// Get reads the attribute of one node. The value is shared, and must not be modified.
func (k Key[T]) Get(node Source) Result[T] { return read(node.Attributes(), k.name, k.cache) }

// Lookup reads the attribute of node id from a map that holds only the nodes that have responded
// recently, such as the result of cluster.Roster.Reports. The result is Stale for any other node.
func Lookup[T any, S Source](k Key[T], recent map[string]S, id string) Result[T] {
	node, ok := recent[id]
	if !ok {
		return Result[T]{State: Stale}
	}
	return k.Get(node)
}

// Field identifies a status field with values of type T.
type Field[T any] struct{ name string }

// NewField returns the key of a status field. The name and the JSON encoding of T are part of the
// HTTP API, so neither may change once released.
func NewField[T any](name string) Field[T] { return Field[T]{name} }

// Name returns the name of the field in /api/v1/cluster.
func (f Field[T]) Name() string { return f.name }

// Publish makes value the source of this node's status field. The function is called for every
// status request and must be safe for concurrent use. A value that encodes as JSON null, such as a
// nil pointer, is not reported.
func (f Field[T]) Publish(p FieldPublisher, value func() T) {
	p.AddStatusField(f.name, func() any { return value() })
}

// PublishOptional is like Publish, but the field is not reported while value returns false.
func (f Field[T]) PublishOptional(p FieldPublisher, value func() (T, bool)) {
	p.AddStatusField(f.name, nilIfAbsent(value))
}

// PublishUnlessNil is like Publish, but the field is not reported while value returns nil.
func (f Field[T]) PublishUnlessNil(p FieldPublisher, value func() *T) {
	p.AddStatusField(f.name, func() any { return value() })
}

// Get reads the status field of one node. Only the results of raftnode.Reporter.PollMembers include status
// fields; polled reports do not.
func (f Field[T]) Get(node Source) Result[T] { return read[T](node.Attributes(), f.name, nil) }

func nilIfAbsent[T any](value func() (T, bool)) func() any {
	return func() any {
		if v, ok := value(); ok {
			return v
		}
		return nil
	}
}
