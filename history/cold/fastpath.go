// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cold

import "github.com/deucaliondb/deucalion/internal/query/fastpath"

// Package storage/view finds these shortcuts by type assertion.
var (
	_ fastpath.ChunkPrefetcher = (*prefetchingPostings)(nil)
	_ fastpath.MetaReader      = (*indexReader)(nil)
)
