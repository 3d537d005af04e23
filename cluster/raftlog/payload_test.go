// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

type monotonicInmem struct{ *raft.InmemStore }

func (monotonicInmem) IsMonotonic() bool { return true }

// Raft's read-ahead holds no commands, and a payload never ends up in an entry of another term.
func TestPayloadsAreLoadedOnDemand(t *testing.T) {
	log := monotonicInmem{raft.NewInmemStore()}
	require.NoError(t, log.StoreLogs([]*raft.Log{
		{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: []byte("members")},
		{Index: 2, Term: 1, Type: raft.LogCommand, Data: []byte("samples")},
	}))
	var l raft.Log
	require.NoError(t, WithoutPayloads(log).GetLog(1, &l))
	require.Equal(t, "members", string(l.Data), "Raft decodes configurations itself")
	require.NoError(t, WithoutPayloads(log).GetLog(2, &l))
	require.Nil(t, l.Data)
	data, err := LoadPayload(log, &l)
	require.NoError(t, err)
	require.Equal(t, "samples", string(data))

	require.NoError(t, log.DeleteRange(2, 2))
	_, err = LoadPayload(log, &l)
	require.ErrorIs(t, err, raft.ErrLogNotFound)
	require.NoError(t, log.StoreLog(&raft.Log{Index: 2, Term: 2, Type: raft.LogCommand, Data: []byte("other")}))
	_, err = LoadPayload(log, &l)
	require.ErrorContains(t, err, "replaced")
}
