// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build tools

// Package stock builds an unmodified Prometheus server for comparison tests, from the release that
// Deucalion depends on. It is a separate module to keep that server's dependencies out of the main
// module.
//
// Its libraries have the versions that Prometheus requires, and not those of the main module, so
// that a comparison shows what an upgrade of a shared library changes.
package stock

import _ "github.com/prometheus/prometheus/cmd/prometheus"
