// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package readbudget

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestErrTooLargeMeansThatASmallerReadMayFit(t *testing.T) {
	require.ErrorIs(t, tooLargeError(2, 1), ErrTooLarge)
	require.ErrorIs(t, outOfMemoryError(), ErrTooLarge)
	require.NotErrorIs(t, overloadError(), ErrTooLarge)
	require.NotErrorIs(t, ErrCanceled, ErrTooLarge)
	require.NotErrorIs(t, AbortIncomplete(t.Context(), io.ErrUnexpectedEOF, false), ErrTooLarge)
}
