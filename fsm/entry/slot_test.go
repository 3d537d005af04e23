// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/hex"
	"testing"

	"github.com/stretchr/testify/require"
)

// These bytes are in stored logs, so they must not change.
func TestScrapeSlotFormat(t *testing.T) {
	const start = "0100000000000000" + "0200000000000000" + "0608"
	for want, slot := range map[string]ScrapeSlot{
		start:                                {},
		start + "016a01":                     {Job: "j", TrackTimestamps: true},
		start + "016a020a00":                 {Job: "j", Late: 5},
		start + "016a0200083132333435363738": {Job: "j", Untracked: "12345678"},
	} {
		slot.Target, slot.By, slot.At, slot.Every = 1, 2, 3, 4
		b := slot.encode(nil)
		require.Equal(t, want, hex.EncodeToString(b))
		got, err := decodeSlot(b)
		require.NoError(t, err)
		require.Equal(t, slot, got)
		_, err = decodeSlot(b[:len(b)-1])
		require.Error(t, err)
	}
}
