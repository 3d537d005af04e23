// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWithoutLoneMarkers(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 0))
	for range 1000 {
		var ids []uint64
		for range r.IntN(8) {
			ids = append(ids, r.Uint64N(8))
		}
		var list, want []byte
		for id := range uint64(8) {
			if r.IntN(2) == 0 {
				continue
			}
			record := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, id), r.Uint64())
			list = append(list, record...)
			if !slices.Contains(ids, id) {
				want = append(want, record...)
			}
		}
		before := slices.Clone(list)
		got := withoutLoneMarkers(list, ids)
		require.Equal(t, want, got)
		require.Equal(t, before, list, "snapshots share the list")
		if len(got) > 0 && len(got) == len(list) {
			require.Same(t, &list[0], &got[0], "an unchanged list must not be copied")
		}
	}
}
