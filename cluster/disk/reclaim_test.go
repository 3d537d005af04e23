// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package disk

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/peers"
)

func TestUrgency(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		Usage
		want Urgency
	}{
		"nothing pinned":         {Usage{Low: true}, None},
		"negligible":             {Usage{Pinned: mib / 2}, None},
		"low disk":               {Usage{Pinned: 1, Snapshot: mib, Low: true}, Now},
		"small":                  {Usage{Pinned: 10 * mib, Available: 500 * mib}, Soon},
		"small, but in the way":  {Usage{Pinned: 10 * mib}, Now},
		"large":                  {Usage{Pinned: 100 * mib, Available: 500 * mib}, Now},
		"costly":                 {Usage{Pinned: 100 * mib, Snapshot: 60 * mib, Available: 500 * mib}, None},
		"costly, but in the way": {Usage{Pinned: 100 * mib, Snapshot: 60 * mib}, Soon},
	} {
		c.Live, c.MaxBlock = 1000*mib, 100*mib
		require.Equal(t, c.want, c.Urgency(), name)
	}
}

func TestNeedsImport(t *testing.T) {
	const index = 10
	require.False(t, NeedsImport(peers.Report{AppliedIndex: 10, LastIndex: 10}, true, index))
	require.True(t, NeedsImport(peers.Report{AppliedIndex: 5, LastIndex: 5}, true, index), "it is about to get the entry")
	require.False(t, NeedsImport(peers.Report{AppliedIndex: 5, LastIndex: 5}, false, index), "it will get a snapshot")
	require.False(t, NeedsImport(peers.Report{AppliedIndex: 5, LastIndex: 5, Disk: "low"}, true, index), "it rejects entries")
	require.True(t, NeedsImport(peers.Report{AppliedIndex: 9, LastIndex: 10}, false, index), "it will replay the entry")
}
