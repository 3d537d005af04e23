// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package identity names nodes and clusters, for ever.
package identity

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

	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// Files of <Dir>/raft.
const (
	nodeIDFile    = "node-id"
	clusterIDFile = "cluster-id"
)

// Random returns 2n random hex digits.
func Random(n int) string {
	b := make([]byte, n)
	_, _ = rand.Read(b) // never fails, see its documentation
	return hex.EncodeToString(b)
}

// newNode makes an id that users recognise, for it stands in the labels of series. Machines may have the same host name,
// hence the random end.
func newNode() string {
	host, _ := os.Hostname()
	host, _, _ = strings.Cut(host, ".")
	if id := host + "-" + Random(3); wire.ValidID(id) {
		return id
	}
	return Random(4)
}

// Read returns the id of the node that has the data directory dir.
func Read(dir string) (string, error) {
	id, err := durable.ReadLine(filepath.Join(dir, "raft", nodeIDFile))
	return string(id), err
}

// New tells whether the directory raft below a data directory belongs to no node yet.
func New(raft string) bool {
	_, err := os.Stat(filepath.Join(raft, nodeIDFile))
	return errors.Is(err, os.ErrNotExist)
}

// Cluster returns the id of the cluster that was noted in raft, "" if none can be read.
func Cluster(raft string) string {
	id, err := durable.ReadLine(filepath.Join(raft, clusterIDFile))
	if err != nil {
		return ""
	}
	return string(id)
}

// NoteCluster keeps the id of the cluster in raft.
func NoteCluster(raft, id string) error {
	return durable.ReplaceLine(filepath.Join(raft, clusterIDFile), []byte(id))
}

// Node returns the id kept in dir, or keeps the given one, or a new one. An id is for ever: Raft counts votes by
// it, so a directory that changes its id would vote twice.
func Node(dir, given string, logger *slog.Logger) (string, error) {
	if given != "" && !wire.ValidID(given) {
		return "", fmt.Errorf("node id %q: want 1 to 63 of letters, digits, '.', '_', '-'", given)
	}
	name := filepath.Join(dir, nodeIDFile)
	b, err := durable.ReadLine(name)
	kept := string(b)
	if err == nil && !wire.ValidID(kept) {
		err = durable.ErrSum
	}
	switch {
	case errors.Is(err, durable.ErrSum) && given == "":
		return "", fmt.Errorf("%w: %s: %w; give the id of this node, as the others know it, with --node.id", durable.ErrDamaged, name, durable.ErrSum)
	case errors.Is(err, durable.ErrSum):
		logger.Warn("The file with the node id is damaged and is written anew", "file", name, "id", given)
		return given, durable.ReplaceLine(name, []byte(given))
	case err == nil && given != "" && given != kept:
		return "", fmt.Errorf("data directory belongs to node %q, not to %q; give each node a directory of its own", kept, given)
	case err == nil:
		return kept, nil
	case !errors.Is(err, os.ErrNotExist):
		return "", err
	}
	if given == "" {
		given = newNode()
	}
	return given, durable.ReplaceLine(name, []byte(given))
}

// Recovered is the id of a cluster that is recovered now from the cluster old: the first id of all, a dash, and the time
// with something random. Raft messages, calls and gossip carry the id, and no node takes any of another cluster. So members
// of the old one that come back, with a majority perhaps, do not overwrite what was written since.
func Recovered(old string, now time.Time) string {
	first, _, _ := strings.Cut(old, "-")
	if first == "" {
		first = Random(8)
	}
	return fmt.Sprintf("%s-%08x%s", first, now.Unix(), Random(2))
}

// Replaces tells whether cluster a was recovered from b, or later than b from the same one.
func Replaces(a, b string) bool {
	firstA, whenA, _ := strings.Cut(a, "-")
	firstB, whenB, _ := strings.Cut(b, "-")
	return firstA == firstB && whenA > whenB
}
