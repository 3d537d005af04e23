// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package api serves the HTTP and gRPC APIs of a node.
//
// Most of /api/v1 is served by Prometheus's own handlers (web/api/v1) on top of the replicated
// storage, so that clients get the responses and error codes they expect. This package adds the
// parts that are specific to a cluster: a remote-write receiver that commits through Raft (package
// remotewrite), admin endpoints that act on all nodes, consistency levels for reads, and
// /api/v1/cluster. It also reimplements the endpoints that cannot be imported without Prometheus's
// whole web server (federation, consoles, lifecycle), and serves the gRPC admin API and the Thanos
// Store and Query APIs on the same port.
//
// A request passes through these layers, from the outside in:
//
//   - Panic recovery turns a panic into a 500 response and a log line.
//   - Tracing, cross-origin protection and form parsing apply to all requests.
//   - gRPC calls are recognized by HTTP/2 and their content type, and passed to the gRPC server.
//   - The router selects this package's handler for the path and method, or else Prometheus's.
//   - Instrumentation records the prometheus_http_* metrics.
//   - The readiness check returns 503 until the node has first caught up, and during shutdown.
//   - Reads wait until the node's state satisfies their consistency level.
//
// The consistency level is enforced before Prometheus's handler runs, because creating a
// storage.Querier takes no context. Once the state is recent enough, everything that the handler
// reads is too.
//
// # Packages
//
// This package has the routes, and connects the handlers in parts.go. Some handlers are packages of
// their own:
//
//	admin        the admin API
//	federate     /federate
//	querylists   the active and the most expensive queries of all nodes
//	remotewrite  the receivers for remote write, OTLP and text
//	targets      the lists of targets, merged from all nodes
//	thanos       the APIs for Thanos Query
//
// The handlers share these packages:
//
//	encoding  the JSON encoder for results, and compression
//	fanout    requests to all nodes
//	httpapi   parameters, responses and errors
//	readgate  the readiness check and consistency levels
//	web       the listeners, authentication and roles
package api
