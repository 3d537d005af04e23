// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cpu

import (
	"crypto/sha256"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWaitingDoesNotCount(t *testing.T) {
	const work = 200 * time.Millisecond
	done := make(chan struct{})
	data := make([]byte, 1<<20)
	waiting := StartStopwatch()
	go func() {
		defer close(done)
		for used := time.Duration(0); used < work; {
			working := StartStopwatch()
			sha256.Sum256(data)
			used += working.Stop()
		}
	}()
	<-done
	require.Less(t, waiting.Stop(), work/2)
}
