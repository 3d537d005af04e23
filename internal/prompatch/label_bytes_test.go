// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

func TestShortLabels(t *testing.T) {
	for size := range MaxShortLabel + 1 {
		texts := []string{"__name__", "up", strings.Repeat("n", max(size, 1)), strings.Repeat("\xff", size)}
		for _, n := range []int{0, 2, 4} {
			var packed []byte
			for _, text := range texts[:n] {
				packed = append(append(packed, byte(len(text))), text...)
			}
			got, built := ShortLabels(packed), buildShortLabels(packed)
			clear(packed)
			want := labels.FromStrings(texts[:n]...)
			require.Equal(t, want, got)
			require.Equal(t, want, built)
		}
	}
}
