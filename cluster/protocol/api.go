// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

// The requests of clients that a node passes on.
var (
	// APIPath is the prefix at which package api answers for this node alone, so that another node can
	// merge the responses. api/openapi.yaml describes the public routes.
	APIPath = newPath("/api/v1/", "a request of the HTTP API", "the response of the HTTP API")

	// OTLPDeltasPath receives the OTLP requests with delta metrics, which only the leader converts.
	OTLPDeltasPath = newPath("/api/v1/otlp/deltas", "an OTLP request", "the response to that request")
)
