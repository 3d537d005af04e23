// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package admin serves the calls that modify the data or the cluster: the endpoints under
// /api/v1/admin, and those that Prometheus 2.0 offered over gRPC and its gateway.
//
// A call can be sent to any node, and takes effect on all of them. Authorization and the audit log
// are in package api.
package admin
