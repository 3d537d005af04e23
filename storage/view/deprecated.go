// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package view

import (
	"context"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

import "github.com/prometheus/prometheus/storage"

// Trim limits the series of a set to the closed range [mint, maxt], and hides the details that
// depend on chunk boundaries. Errors are passed through onError.
//
// Deprecated: Use Querier, which trims its results.
func Trim(set storage.SeriesSet, mint, maxt int64, exact bool, onError func(error) error) storage.SeriesSet {
	return &trimSet{SeriesSet: set, mint: mint, maxt: maxt, exact: exact, onError: onError}
}

// Common is the former name of [IsCompatibleEncoding].
//
// Deprecated: Use IsCompatibleEncoding.
func Common(e chunkenc.Encoding) bool { return IsCompatibleEncoding(e) }

// WithoutStarts is the former name of [WithoutStartTimestamps].
//
// Deprecated: Use WithoutStartTimestamps.
func WithoutStarts(set storage.SeriesSet) storage.SeriesSet { return WithoutStartTimestamps(set) }

// CommonChunks is the former name of [CompatibleChunks].
//
// Deprecated: Use CompatibleChunks.
func CommonChunks(q storage.ChunkQuerier, choose func(context.Context) bool) storage.ChunkQuerier {
	return CompatibleChunks(q, choose)
}
