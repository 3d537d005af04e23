// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package seriesutil holds the interfaces and helpers for series that storage, the state machine
// and the query engine share:
//
//	fastpath.go, readers.go  optional methods that make queries fast
//	compact.go               histogram helpers
//	selectopts.go            options of a Select call
//	rankmerge*.go            merges in an order of precedence
//	fanout.go                a merge with best-effort sources
//	serieslist.go, warn.go   series sets from a slice, and with warnings
//	metricfamily.go          the series that only make sense together
//	arena.go, dict.go        memory for series and strings
//	ordered.go               sorted slices
package seriesutil
