// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSelectSegments(t *testing.T) {
	all := Segments{{Last: 1000, Bytes: 50}, {Last: 1001, Bytes: 80}, {Last: 1010, Bytes: 50}, {Last: math.MaxUint64, Bytes: 50}}
	for name, x := range map[string]struct {
		got         Segments
		last, bytes int64
	}{
		"within the first":         {all.Through(999), 0, 0},
		"through the second":       {all.Through(1009), 1001, 130},
		"the last is never freed":  {all.Through(math.MaxUint64), 1010, 180},
		"after the first":          {all.After(1000), 1010, 130},
		"after all":                {all.After(math.MaxUint64), 0, 0},
		"nothing is missing":       {all.AtLeast(-1), 0, 0},
		"at least a whole segment": {all.AtLeast(1), 1000, 50},
		"more than there is":       {all.Through(1001).AtLeast(5000), 1001, 130},
		"no part of a segment":     {all.AtMost(179), 1001, 130},
	} {
		require.EqualValues(t, x.last, x.got.Last(), name)
		require.Equal(t, x.bytes, x.got.Bytes(), name)
	}
}
