// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package view

import "github.com/prometheus/prometheus/storage"

// Trim limits the series of a set to the closed range [mint, maxt], and hides the details that
// depend on chunk boundaries. Errors are passed through onError.
//
// Deprecated: Use Querier, which trims its results.
func Trim(set storage.SeriesSet, mint, maxt int64, exact bool, onError func(error) error) storage.SeriesSet {
	return &trimSet{SeriesSet: set, mint: mint, maxt: maxt, exact: exact, onError: onError}
}
