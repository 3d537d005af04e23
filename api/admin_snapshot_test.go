// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/usersnapshot"
)

const (
	snapshotRoute  = "/api/v1/admin/tsdb/snapshot"
	snapshotsRoute = "/api/v1/admin/tsdb/snapshots"
)

func takeSnapshot(t *testing.T, i *instance) (name string, warnings any) {
	t.Helper()
	a := i.do(http.MethodPost, snapshotRoute, "")
	require.Equal(t, 200, a.code, a.text)
	return a.json(t)["data"].(map[string]any)["name"].(string), a.json(t)["warnings"]
}

func TestListAndDeleteSnapshots(t *testing.T) {
	i := newInstance(t, nil)
	require.Equal(t, []any{}, i.get(snapshotsRoute).json(t)["data"])
	i.write(t, "a", 1)
	name, _ := takeSnapshot(t, i)
	require.Equal(t, []any{map[string]any{"name": name, "state": "kept", "nodes": []any{i.ID()}}}, i.get(snapshotsRoute).json(t)["data"])

	for query, code := range map[string]int{"": 400, "name=..": 400, "name=../live": 400, "name=a&name=b": 400, "name=unknown": 404} {
		require.Equal(t, code, i.do(http.MethodPost, snapshotsRoute+"/delete?"+query, "").code, query)
	}
	i.Set(state{ProposeErr: cluster.ErrNoLeader, ReadyErr: cluster.ErrNotReady})
	a := i.do(http.MethodPost, snapshotsRoute+"/delete?name="+name, "")
	require.Equal(t, 200, a.code, "freeing the disks must not need a quorum: %s", a.text)
	require.Equal(t, map[string]any{"name": name, "nodes": []any{i.ID()}}, a.json(t)["data"])
	require.Equal(t, []any{}, i.get(snapshotsRoute).json(t)["data"])
}

func TestSnapshotWarnsOfFailedPeer(t *testing.T) {
	i := newInstance(t, nil)
	i.Set(state{AwaitErr: errors.New("node n3: the disk is nearly full")})
	name, warnings := takeSnapshot(t, i)
	require.Equal(t, []any{"not every node has a copy of this snapshot: node n3: the disk is nearly full"}, warnings)
	require.False(t, usersnapshot.Pending.Has(i.FSM, name), "the snapshot would be deleted later")
}

// A script looks for the snapshot on the node that it has called.
func TestCalledNodeCreatesSnapshotOnLowDisk(t *testing.T) {
	i := newInstance(t, nil)
	i.write(t, "a", 1)
	i.FSM.Storage().SetLowDisk(true)
	name, _ := takeSnapshot(t, i)
	require.True(t, i.FSM.UserSnapshots().Created(name))
}

func TestSnapshotFailsWithoutOwnCopy(t *testing.T) {
	i := newInstance(t, nil)
	i.write(t, "a", 1)
	name, _ := takeSnapshot(t, i)
	dirs, err := filepath.Glob(filepath.Join(filepath.Dir(t.TempDir()), "*", "snapshots", name))
	require.NoError(t, err)
	require.Len(t, dirs, 1)
	parent := filepath.Dir(dirs[0])
	require.NoError(t, os.RemoveAll(parent))
	require.NoError(t, os.WriteFile(parent, nil, 0o666))

	a := i.do(http.MethodPost, snapshotRoute, "")
	require.Equal(t, 500, a.code, a.text)
	require.Contains(t, a.json(t)["error"], "node "+i.ID())
	require.Len(t, usersnapshot.Pending.IDs(i.FSM), 1, "the copies on the other nodes must not stay")
}
