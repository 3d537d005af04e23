// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package membership

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/gossip"
)

func TestOnlyATrialCountsAsAlwaysAlone(t *testing.T) {
	dir := t.TempDir()
	raftDir := filepath.Join(dir, "raft")
	require.NoError(t, os.Mkdir(raftDir, 0o755))
	require.False(t, alwaysAlone(dir), "a new node")
	require.NoError(t, gossip.SaveClusterID(raftDir, gossip.RecoveredID("0123", time.Unix(1, 0))))
	require.False(t, alwaysAlone(dir), "a recovered node")
	require.NoError(t, gossip.SaveClusterID(raftDir, "0123"))
	require.True(t, alwaysAlone(dir))
	require.NoError(t, os.WriteFile(filepath.Join(raftDir, gossip.SeenFile), []byte(`{"b":"10.0.0.2:9190"}`), 0o644))
	require.False(t, alwaysAlone(dir), "a cluster that was shrunk")
}
