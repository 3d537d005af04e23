// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build tools

// Package victoria builds a VictoriaMetrics server for comparisons. It is a separate module to keep
// that server's dependencies out of the main module.
package victoria

import _ "github.com/VictoriaMetrics/VictoriaMetrics/app/victoria-metrics"
