// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSenderTableForgetsOnlySilentSenders(t *testing.T) {
	table, now := newSenderTable(), time.Unix(0, 0)
	regular, next := sender{address: 1}, uint64(2)
	for round := range 8 {
		now = now.Add(time.Minute)
		pause := table.wrote(regular, 0, now)
		if round >= 2 {
			require.Equal(t, time.Minute, pause)
		}
		for range sendersPerGeneration / 2 {
			table.wrote(sender{address: next}, 0, now)
			next++
		}
		require.LessOrEqual(t, len(table.current)+len(table.previous), 2*sendersPerGeneration)
	}
}
