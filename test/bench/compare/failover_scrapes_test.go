// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

func TestLostScrapes(t *testing.T) {
	for name, tc := range map[string]struct {
		up   []int64 // Timestamps. A negative one is a failed scrape.
		lost int
	}{
		"none":        {[]int64{4000, 9000, 14_000, 19_001, 23_999}, 0},
		"a late one":  {[]int64{9000, 17_500, 19_000, 24_000}, 0},
		"a gap":       {[]int64{9000, 24_000}, 2},
		"a failure":   {[]int64{9000, -14_000, 19_000, 24_000}, 1},
		"all":         {[]int64{9000}, 3},
		"a duplicate": {[]int64{9000, 14_000, 15_000, 24_000}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			var up []client.Sample
			for _, at := range tc.up {
				if at < 0 {
					up = append(up, client.Sample{T: -at})
				} else {
					up = append(up, client.Sample{T: at, Bits: math.Float64bits(1)})
				}
			}
			var got scrapeCount
			require.NoError(t, got.add(up, 10_000, 25_000))
			require.Equal(t, scrapeCount{due: 3, lost: tc.lost}, got)
		})
	}
}
