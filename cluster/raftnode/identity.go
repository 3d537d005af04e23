// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// Identity knows which cluster this node belongs to.
type Identity struct {
	fsm       *fsm.FSM
	persisted string // The cluster ID that an earlier process wrote to the data directory, if any.
}

// NewIdentity returns the identity of the node with the given state and Raft directory.
func NewIdentity(f *fsm.FSM, raftDir string) *Identity {
	return &Identity{fsm: f, persisted: gossip.ClusterID(raftDir)}
}

// Persisted returns the cluster ID that an earlier process wrote to the data directory, if any.
func (c *Identity) Persisted() string { return c.persisted }

// ClusterID returns the ID of the cluster, or "" until the first leader's settings have been
// applied on this node. After a restart, the FSM may not know the ID until a leader sends the
// commit index. The persisted ID covers that gap, so that the node never accepts data from another
// cluster.
func (c *Identity) ClusterID() string {
	id := c.fsm.Settings().ClusterID
	if id != "" {
		return id
	}
	return c.persisted
}

// LoadDirectoryID returns the random ID of the data directory, which it creates if necessary. A lost
// ID costs the node only its votes on the settings in which it differs from the cluster.
func LoadDirectoryID(raftDir string, logger *slog.Logger) (string, error) {
	name := filepath.Join(raftDir, "directory-id")
	stored, err := durable.ReadLine(name)
	switch {
	case err == nil && len(stored) > 0:
		return string(stored), nil
	case err == nil, errors.Is(err, durable.ErrChecksum):
		logger.Warn("Directory ID file is corrupt; rewriting it", "file", name)
	case !errors.Is(err, os.ErrNotExist):
		return "", err
	}
	id := gossip.RandomID(8)
	return id, durable.ReplaceLine(name, []byte(id))
}
