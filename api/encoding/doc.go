// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package encoding writes the bodies of responses. It has the JSON encoder for the results of
// queries, which produces the same bytes as Prometheus's at a lower cost, and pooled compression.
package encoding
