// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build tools

// Package victoria builds a VictoriaMetrics server for comparisons, and vmagent for tests. It is a
// separate module to keep their dependencies out of the main module.
package victoria

import (
	_ "github.com/VictoriaMetrics/VictoriaMetrics/app/victoria-metrics"
	_ "github.com/VictoriaMetrics/VictoriaMetrics/app/vmagent"
)
