// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Queries find these interfaces by type assertion, so a missing method would otherwise compile.
var (
	_ seriesutil.SharedSeries = (*series)(nil)
	_ seriesutil.SharedSeries = (*overlappingSeries)(nil)
	_ seriesutil.SharedSeries = (*trimSeries)(nil)

	_ seriesutil.Sized = (*series)(nil)
	_ seriesutil.Sized = (*overlappingSeries)(nil)

	_ seriesutil.Batcher = (*iterator)(nil)
	_ seriesutil.Batcher = (*overlapIterator)(nil)
	_ seriesutil.Batcher = (*overlayIterator)(nil)

	_ CardinalityScanner = (*Querier)(nil)
)
