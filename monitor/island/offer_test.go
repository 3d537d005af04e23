// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A merge that fails at the end of its window must not keep the live samples of remote write waiting.
func TestRepeatedWindowIsNoProgress(t *testing.T) {
	var p mergeProgress
	for range 100 {
		p.begin(10, 19)()
	}
	require.EqualValues(t, maxWindowAttempts, p.steps.Load())
	p.begin(0, 9)()
	require.EqualValues(t, maxWindowAttempts+1, p.steps.Load())
}
