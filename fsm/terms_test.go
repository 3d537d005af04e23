// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

func TestTermsDetectDivergence(t *testing.T) {
	play := func(f *FSM, from uint64, logs ...[]byte) {
		for i, b := range logs {
			index := from + uint64(i)
			term := 2 + index/3
			require.Empty(t, f.Apply(index, term, b).Err)
			f.Publish(index, term)
		}
	}
	shared := [][]byte{
		entry.EncodeTerm(1), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}),
		entry.EncodeTerm(2), entry.EncodeClean("a"),
	}
	a, b := newFSM(t, ""), newFSM(t, "")
	play(a, 1, shared...)
	play(b, 1, shared...)
	require.Equal(t, a.Terms(), b.Terms())
	require.Len(t, a.Terms(), 1, "hashing must start when the format level is raised")

	restored := newFSM(t, persist(t, b))
	require.Equal(t, a.Terms(), restored.Terms())
	play(a, 5, entry.EncodeClean("b"), entry.EncodeTerm(3))
	play(restored, 5, entry.EncodeClean("b"), entry.EncodeTerm(3))
	require.Equal(t, a.Terms(), restored.Terms(), "the running hash must survive a snapshot")
	play(b, 5, entry.EncodeClean("b"), entry.EncodeTerm(4))
	require.NotEqual(t, a.Terms(), b.Terms(), "a different leader in the same term and at the same index must be detected")
	ok, shareTo := a.Terms().Has(6, b.Terms().Newest())
	require.False(t, ok)
	require.Zero(t, shareTo)
}
