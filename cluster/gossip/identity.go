// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

// This file generates and persists node IDs and cluster IDs.

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// Files in <Dir>/raft.
const (
	nodeIDFile    = "node-id"
	clusterIDFile = "cluster-id"
)

// RandomID returns 2n random hex digits.
func RandomID(n int) string {
	b := make([]byte, n)
	_, _ = rand.Read(b) // Documented never to fail.
	return hex.EncodeToString(b)
}

// newNodeID generates a node ID. It starts with the host name, because users see the ID in series
// labels. The random suffix keeps it unique among machines with the same host name.
func newNodeID() string {
	host, _ := os.Hostname()
	host, _, _ = strings.Cut(host, ".")
	if id := host + "-" + RandomID(3); transport.ValidID(id) {
		return id
	}
	return RandomID(4)
}

// ReadID returns the ID of the node that owns the data directory dir.
func ReadID(dir string) (string, error) {
	id, err := durable.ReadLine(filepath.Join(dir, "raft", nodeIDFile))
	return string(id), err
}

// IsNewNode reports whether raft, the Raft subdirectory of a data directory, has no node ID yet.
func IsNewNode(raft string) bool {
	_, err := os.Stat(filepath.Join(raft, nodeIDFile))
	return errors.Is(err, os.ErrNotExist)
}

// ClusterID returns the cluster ID stored in the directory raft, or "" if it cannot be read.
func ClusterID(raft string) string {
	id, err := durable.ReadLine(filepath.Join(raft, clusterIDFile))
	if err != nil {
		return ""
	}
	return string(id)
}

// SaveClusterID persists the cluster ID in the directory raft.
func SaveClusterID(raft, id string) error {
	return durable.ReplaceLine(filepath.Join(raft, clusterIDFile), []byte(id))
}

// NodeID returns the node ID stored in dir. If there is none, it persists and returns the given ID,
// or a generated one if given is empty. The ID can never change, because Raft counts votes by ID
// and a node that changed it could vote twice.
func NodeID(dir, given string, logger *slog.Logger) (string, error) {
	if given != "" && !transport.ValidID(given) {
		return "", fmt.Errorf("invalid node ID %q: want 1 to 63 letters, digits, '.', '_' or '-'", given)
	}
	name := filepath.Join(dir, nodeIDFile)
	b, err := durable.ReadLine(name)
	stored := string(b)
	if err == nil && !transport.ValidID(stored) {
		err = durable.ErrChecksum
	}
	switch {
	case errors.Is(err, durable.ErrChecksum) && given == "":
		return "", fmt.Errorf("%w: %s: %w; set --node.id to the ID by which the other nodes know this node",
			durable.ErrCorrupt, name, durable.ErrChecksum)
	case errors.Is(err, durable.ErrChecksum):
		logger.Warn("Node ID file is corrupt; rewriting it", "file", name, "id", given)
		return given, durable.ReplaceLine(name, []byte(given))
	case err == nil && given != "" && given != stored:
		return "", fmt.Errorf("data directory belongs to node %q, not to %q, and a node's ID cannot change; "+
			"if this node should be %[1]s, set --node.id=%[1]s or omit the flag; otherwise move the contents of the directory aside, or use another one", stored, given)
	case err == nil:
		return stored, nil
	case !errors.Is(err, os.ErrNotExist):
		return "", err
	}
	if given == "" {
		given = newNodeID()
	}
	return given, durable.ReplaceLine(name, []byte(given))
}

// RecoveredID returns a new ID for a cluster that is force-recovered from the cluster old. It
// consists of the original cluster ID, a dash, the time and a random suffix.
//
// Raft messages, RPCs and gossip all carry the cluster ID, and nodes reject other clusters. Members
// of the old cluster that come back therefore cannot overwrite newer data, even if they have a
// quorum.
func RecoveredID(old string, now time.Time) string {
	first, _, _ := strings.Cut(old, "-")
	if first == "" {
		first = RandomID(8)
	}
	return fmt.Sprintf("%s-%08x%s", first, now.Unix(), RandomID(2))
}

// Replaces reports whether cluster a supersedes cluster b: a was recovered from b, or both were
// recovered from the same cluster and a is more recent.
func Replaces(a, b string) bool {
	firstA, whenA, _ := strings.Cut(a, "-")
	firstB, whenB, _ := strings.Cut(b, "-")
	return firstA == firstB && whenA > whenB
}
