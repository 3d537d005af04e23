// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import "github.com/deucaliondb/deucalion/storage/seriesutil"

// Package storage/querier finds these shortcuts by type assertion.
var (
	_ seriesutil.ChunkPrefetcher = (*prefetchingPostings)(nil)
	_ seriesutil.MetaReader      = (*indexReader)(nil)
)
