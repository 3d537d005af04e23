// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
)

const (
	supersededTimeout = 5 * time.Second
)

// repairIfSuperseded handles an import entry whose files no member has. If the members have replaced
// the entry with a snapshot, unaware that this node had already received it, the node needs that
// snapshot. Raft only sends one to a node that lacks entries, so the node discards its log and
// restarts, like a node that has diverged.
func (m *Importer) repairIfSuperseded(ctx context.Context, index uint64) error {
	superseded := slices.ContainsFunc(m.cluster.Roster.Servers(), func(id string) bool {
		if id == m.cluster.ID() {
			return false
		}
		ctx, cancel := context.WithTimeout(ctx, supersededTimeout)
		defer cancel()
		yes, err := protocol.ImportSupersededCall.Do(ctx, m.cluster.RPC, id, index)
		return err == nil && yes
	})
	if !superseded {
		return nil
	}
	m.logger.Warn("The other nodes have replaced an import with a snapshot; this node will restart to catch up from it", "index", index)
	if err := snapshotstore.DropAfter(filepath.Dir(m.dir), index-1); err != nil {
		return err
	}
	m.fsm.Diverged()
	return nil
}

// handleSuperseded reports whether this node would send a snapshot instead of the entry at index.
func (m *Importer) handleSuperseded(_ context.Context, index uint64) (bool, error) {
	return m.cluster.Log.IsCompacted(index - 1), nil
}
