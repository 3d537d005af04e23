// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// A leader stopped with uncommitted entries up to index 100, and its successor has replaced them.
func TestReplayEndsWithEntryOfLaterLeader(t *testing.T) {
	f := newFSM(t, "")
	f.SetReplayEnd(100, 1)
	apply := func(index, term uint64, b []byte) {
		require.Empty(t, f.Apply(index, term, b).Err)
		f.Publish(index, term)
	}
	apply(1, 1, entry.EncodeDigest(entry.Digest{ID: "old"}))
	require.True(t, f.isReplaying())
	apply(2, 2, entry.EncodeDigest(entry.Digest{ID: "new"}))
	require.False(t, f.isReplaying())

	_, err := f.WaitDigest(t.Context(), "old")
	require.ErrorIs(t, err, ErrUnknownTask)
	require.NotEmpty(t, waitDigest(t, f, "new").StateHash)
}
