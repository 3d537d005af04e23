// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import (
	"reflect"

	"github.com/deucaliondb/deucalion/cluster/attribute"
)

// A declaration describes one element of the protocol.
type declaration struct {
	kind, name string
	// request is nil for an attribute or status field, whose value is the response.
	request, response reflect.Type
}

// declarations lists the whole protocol, so that TestProtocolIsPinned cannot miss an element.
var declarations []declaration

func declare(kind, name string, request, response reflect.Type) string {
	declarations = append(declarations, declaration{kind, name, request, response})
	return name
}

func newAttribute[T any](name string) attribute.Key[T] {
	return attribute.NewKey[T](declare("attribute", name, nil, reflect.TypeFor[T]()))
}

func newStatusField[T any](name string) attribute.Field[T] {
	return attribute.NewField[T](declare("status field", name, nil, reflect.TypeFor[T]()))
}
