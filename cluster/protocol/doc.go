// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package protocol declares what the nodes of a cluster tell and ask each other, each with its name
// and its type. testdata/protocol.txt shows all of it on one page.
//
// There are four kinds of declarations:
//
//   - A node attribute (...Attr) is sent to every peer whenever it changes.
//   - A status field (...Field) is computed only when the cluster status is requested.
//   - A call (...Call) is a request to one node. The serving node registers a handler with Handle,
//     and the calling node uses Do.
//   - A path (...Path) is an HTTP endpoint on the cluster port, for streams and for requests with
//     parameters. Its owner handles the request and the response itself. A route (...Route) is a
//     path below APIPath.
//
// Each file has one subject: first its declarations, then their types. The types are plain data,
// and the logic is in the package that the comment of a declaration names. A few types have logic
// of their own, and belong to lower packages such as health, config and rollout.
//
// Nodes of the previous release speak the same protocol, so a released name or JSON encoding must
// not change, and the zero value of a new field must mean the behavior of that release. Attributes
// and status fields are also part of /api/v1/cluster. The replicated keys are in package kv.
package protocol
