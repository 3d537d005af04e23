// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import (
	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

// A declaration describes one element of the protocol.
type declaration struct {
	kind, name string
	// request is nil for an attribute or status field, whose value is the response.
	request, response body
}

// declarations lists the whole protocol, so that TestProtocolIsPinned cannot miss an element.
var declarations []declaration

func declare(kind, name string, request, response body) string {
	declarations = append(declarations, declaration{kind, name, request, response})
	return name
}

func newAttribute[T any](name string) attribute.Key[T] {
	return attribute.NewKey[T](declare("attribute", name, nil, jsonOf[T]()))
}

func newStatusField[T any](name string) attribute.Field[T] {
	return attribute.NewField[T](declare("status field", name, nil, jsonOf[T]()))
}

func newCall[Q, A any](name string) transport.Call[Q, A] {
	return transport.NewCall[Q, A](declare("call", name, jsonOf[Q](), jsonOf[A]()))
}

func newLongPoll[Q, A any](name string) transport.LongPoll[Q, A] {
	return transport.NewLongPoll[Q, A](declare("long poll", name, jsonOf[Q](), jsonOf[A]()))
}

func newSequence[Q, A any](name string) transport.Sequence[Q, A] {
	return transport.NewSequence[Q, A](declare("sequence", name, jsonOf[Q](), jsonOf[A]()))
}

func newBinaryCall(name, request, response string) transport.BinaryCall {
	return transport.NewBinaryCall(declare("binary call", name, request, response))
}

func newHTTPCall[Q, A any](path string, maxBytes int64) transport.HTTPCall[Q, A] {
	return transport.NewHTTPCall[Q, A](declare("HTTP call", path, jsonOf[Q](), jsonOf[A]()), maxBytes)
}

// newPath declares an endpoint for transport.RPC.HandlePeers and AskPeer.
func newPath(path string, request, response body) string {
	return declare("path", path, request, response)
}

// newRoute declares an endpoint below APIPath.
func newRoute(route string, request, response body) string {
	return declare("route", route, request, response)
}
