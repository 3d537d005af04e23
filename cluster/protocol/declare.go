// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import (
	"reflect"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

// A declaration describes one element of the protocol.
type declaration struct {
	kind, name string
	// request is nil for an attribute or status field, whose value is the response.
	request, response body
}

// A body is the reflect.Type of a JSON value, or a string that describes another encoding.
type body any

const (
	nothing          = "nothing"
	remoteReadStream = "a streamed remote read response"
)

// declarations lists the whole protocol, so that TestProtocolIsPinned cannot miss an element.
var declarations []declaration

func declare(kind, name string, request, response body) string {
	declarations = append(declarations, declaration{kind, name, request, response})
	return name
}

func newAttribute[T any](name string) attribute.Key[T] {
	return attribute.NewKey[T](declare("attribute", name, nil, reflect.TypeFor[T]()))
}

func newStatusField[T any](name string) attribute.Field[T] {
	return attribute.NewField[T](declare("status field", name, nil, reflect.TypeFor[T]()))
}

func newCall[Q, A any](name string) transport.Call[Q, A] {
	return transport.NewCall[Q, A](declare("call", name, reflect.TypeFor[Q](), reflect.TypeFor[A]()))
}

func newLongPoll[Q, A any](name string) transport.LongPoll[Q, A] {
	return transport.NewLongPoll[Q, A](declare("long poll", name, reflect.TypeFor[Q](), reflect.TypeFor[A]()))
}

func newSequence[Q, A any](name string) transport.Sequence[Q, A] {
	return transport.NewSequence[Q, A](declare("sequence", name, reflect.TypeFor[Q](), reflect.TypeFor[A]()))
}

func newBinaryCall(name, request, response string) transport.BinaryCall {
	return transport.NewBinaryCall(declare("binary call", name, request, response))
}

func newHTTPCall[Q, A any](path string, maxBytes int64) transport.HTTPCall[Q, A] {
	return transport.NewHTTPCall[Q, A](declare("HTTP call", path, reflect.TypeFor[Q](), reflect.TypeFor[A]()), maxBytes)
}

// newPath declares an endpoint for transport.RPC.HandlePeers and AskPeer.
func newPath(path string, request, response body) string {
	return declare("path", path, request, response)
}

// newRoute declares an endpoint below APIPath.
func newRoute(route string, request, response body) string {
	return declare("route", route, request, response)
}
