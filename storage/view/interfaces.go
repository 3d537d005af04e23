// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package view

import (
	"github.com/deucaliondb/deucalion/internal/query/fastpath"
	"github.com/deucaliondb/deucalion/internal/stats/cardinality"
)

// Queries find these interfaces by type assertion, so a missing method would otherwise compile.
var (
	_ fastpath.SharedSeries = (*series)(nil)
	_ fastpath.SharedSeries = (*overlappingSeries)(nil)
	_ fastpath.SharedSeries = (*trimSeries)(nil)

	_ fastpath.Sized = (*series)(nil)
	_ fastpath.Sized = (*overlappingSeries)(nil)

	_ fastpath.Batcher = (*iterator)(nil)
	_ fastpath.Batcher = (*overlapIterator)(nil)
	_ fastpath.Batcher = (*overlayIterator)(nil)

	_ cardinality.Scanner = (*Querier)(nil)
)
