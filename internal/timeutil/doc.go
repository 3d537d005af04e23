// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package timeutil aligns periodic checks (tick.go), measures the time for which the process was
// running (awake.go), and formats sample timestamps (timefmt.go).
package timeutil
