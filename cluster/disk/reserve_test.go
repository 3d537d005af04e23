// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package disk

import (
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage"
)

func TestAdmission(t *testing.T) {
	const minFree = 1 << 30
	a := entry.Append{Claim: entry.WriteOptions{Term: 1, Values: map[string][]byte{"catalog": {1}}}}
	values := a.Encode()
	a.Known.Add(1, storage.Sample{T: 1})
	samples, cleanup, imported := a.Encode(), entry.EncodeClean("c"), entry.EncodeImport(entry.Import{})

	for _, c := range []struct {
		name               string
		free, preallocated int64
		shortage, lagging  bool
		entry              []byte
		leader             error
		follows            bool
	}{
		{name: "one low, samples", free: minFree - 1, entry: samples, follows: true},
		{name: "one low, import", free: minFree - 1, entry: imported, follows: true},
		{name: "one critical, samples", free: minFree / 3, entry: samples, leader: ErrHandingOver},
		{name: "one critical, cleanup", free: minFree / 3, entry: cleanup, follows: true},
		{name: "others low, samples", free: 2 * minFree, shortage: true, entry: samples, leader: ErrShortage, follows: true},
		{name: "all low, import", free: minFree - 1, shortage: true, entry: imported, leader: ErrShortage, follows: true},
		{name: "all critical, catalog", free: 1 << 20, shortage: true, entry: values, follows: true},
		{name: "samples in flight", free: 1 << 20, shortage: true, entry: samples, leader: ErrShortage, follows: true},
		{name: "backlog fits", free: minFree / 3, shortage: true, lagging: true, entry: samples, leader: ErrShortage, follows: true},
		{name: "backlog too long", free: minFree / 5, shortage: true, lagging: true, entry: samples, leader: ErrShortage},
		{name: "no free byte", preallocated: 1 << 20, shortage: true, entry: cleanup, follows: true},
		{name: "no free byte, copy on write", shortage: true, entry: cleanup, leader: durable.ErrDiskFull},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := Reserve{Free: c.free, MinFree: minFree, Preallocated: c.preallocated, Shortage: c.shortage, QuorumHasSpace: !c.shortage}
			if c.free < minFree/2 {
				s.Level = Critical
			} else if c.free < minFree {
				s.Level = Low
			}
			request := &raft.AppendEntriesRequest{LeaderCommitIndex: 9, Entries: []*raft.Log{{Index: 10, Data: c.entry}}}
			if c.lagging {
				request.LeaderCommitIndex = 1000
			}
			require.ErrorIs(t, s.CheckProposal(c.entry), c.leader)
			require.Equal(t, c.follows, s.Follows(request))
		})
	}
}
