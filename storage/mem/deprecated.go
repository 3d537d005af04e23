// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package mem

import (
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// Smallest is the former name of [EncodeOptimalXOR].
//
// Deprecated: Use EncodeOptimalXOR.
func Smallest(times []int64, values []float64) (chunkenc.Chunk, error) {
	return EncodeOptimalXOR(times, values)
}
