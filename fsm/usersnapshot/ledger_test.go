// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usersnapshot

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The apply goroutine can look up a name while another one is being recorded, without waiting for
// the disk.
func TestLedgerWriteDoesNotBlockLookups(t *testing.T) {
	l, err := openLedger(t.TempDir())
	require.NoError(t, err)
	l.mu.Lock() // The lock that has takes.
	done := make(chan error, 1)
	go func() { done <- l.replace([]string{"a"}) }()
	written := assert.Eventually(t, func() bool {
		b, err := os.ReadFile(l.path)
		return err == nil && string(b) == "a\n"
	}, time.Minute, time.Millisecond, "writing the file must not require the lock that the apply goroutine takes")
	l.mu.Unlock()
	require.NoError(t, <-done)
	require.True(t, written)
	require.True(t, l.has("a"))
}
