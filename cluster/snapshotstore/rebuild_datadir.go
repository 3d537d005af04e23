// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// Marker files in the data directory. The first is renamed to the second before anything is deleted.
const (
	requestedName = "rebuild-requested" // Holds the time of the request, and a line with its RebuildGrounds.
	startedName   = "rebuild-started"
)

// requestTTL limits the age of a request, because the other nodes may lose their copies while this
// one is down. It exceeds the longest restart delay of Kubernetes.
const requestTTL = 10 * time.Minute

// blockDirs returns the directories that link to the blocks of the state.
func blockDirs(dir string) []string {
	return []string{filepath.Join(dir, "snapshots-raft"), filepath.Join(dir, "imports"), filepath.Join(dir, "live"), filepath.Join(dir, "leftover")}
}

// FreeableBytes returns the space that a rebuild would free in the data directory dir. It omits files
// that have other links, such as those in a user snapshot, and files that it cannot examine.
func FreeableBytes(dir string) (total int64) {
	links := map[uint64]int{} // By inode.
	for _, root := range blockDirs(dir) {
		_ = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
			var stat syscall.Stat_t
			if err != nil || d.IsDir() || syscall.Lstat(path, &stat) != nil {
				return nil
			}
			links[stat.Ino]++
			if links[stat.Ino] == int(stat.Nlink) {
				total += stat.Size
			}
			return nil
		})
	}
	return total
}

// RebuildGrounds lets the next start check again that a rebuild is safe. See Shortage.Safe.
type RebuildGrounds struct {
	Self   string            `json:"self"`
	Index  uint64            `json:"index"`
	Voters map[string]string `json:"voters"` // Addresses by ID.
}

// RequestRebuild makes the next rebuild delete the state in the data directory dir.
func RequestRebuild(dir string, g RebuildGrounds) error {
	line, err := json.Marshal(g)
	if err != nil {
		return err
	}
	return durable.ReplaceFile(filepath.Join(dir, requestedName), append([]byte(time.Now().Format(time.RFC3339)+"\n"), line...))
}

// RebuildRequested reports whether a request is pending. Its grounds are empty if they are unreadable.
func RebuildRequested(dir string) (g RebuildGrounds, pending bool, _ error) {
	text, err := os.ReadFile(filepath.Join(dir, requestedName))
	if errors.Is(err, fs.ErrNotExist) {
		return g, false, nil
	}
	_, line, _ := bytes.Cut(text, []byte("\n"))
	_ = json.Unmarshal(line, &g)
	return g, true, err
}

// CancelRebuild withdraws a request, and abandons an interrupted rebuild.
func CancelRebuild(dir string) error {
	return errors.Join(durable.Remove(filepath.Join(dir, requestedName)), durable.Remove(filepath.Join(dir, startedName)))
}

// rebuild deletes the snapshots, imports and Raft log in the data directory dir, if that was requested
// recently or an earlier rebuild was interrupted. None of them may be open. The node keeps its identity,
// term and vote, its user snapshots, and the samples from island mode.
func rebuild(dir string, logger *slog.Logger) error {
	if err := acceptRequest(dir, logger); err != nil {
		return err
	}
	started := filepath.Join(dir, startedName)
	switch _, err := os.Stat(started); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	}
	raftDir := filepath.Join(dir, "raft")
	state, err := rejoin.Open(raftDir, false, logger)
	if err != nil {
		return err
	}
	if !state.Active() { // The marker is outdated, because the node has caught up since.
		return durable.Remove(started)
	}
	logger.Warn("Deleting this node's outdated data to make space for the leader's snapshot; it cannot vote until it has caught up")
	logs := slices.Concat(raftlog.Files(raftDir, raftlog.WAL, false), raftlog.Files(raftDir, raftlog.BoltDB, false))
	for _, path := range slices.Concat(logs, blockDirs(dir)) {
		if err := durable.RemoveAll(path); err != nil {
			return err
		}
	}
	if err := errors.Join(durable.SyncDir(raftDir), durable.SyncDir(dir)); err != nil {
		return err
	}
	return durable.Remove(started)
}

// acceptRequest marks a recent request as started, and removes any other.
func acceptRequest(dir string, logger *slog.Logger) error {
	requested := filepath.Join(dir, requestedName)
	text, err := os.ReadFile(requested)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	text, _, _ = bytes.Cut(text, []byte("\n"))
	at, err := time.Parse(time.RFC3339, string(text))
	isRecent := err == nil && time.Since(at).Abs() <= requestTTL
	if !isRecent {
		logger.Warn("Keeping this node's outdated data, because the request to delete it has expired", "requested", string(text))
		return durable.Remove(requested)
	}
	state, err := rejoin.Open(filepath.Join(dir, "raft"), false, logger)
	if err != nil {
		return err
	}
	// The node must stop voting before it forgets any entry.
	if err := state.Begin("its outdated data was deleted to make space for a catch-up"); err != nil {
		return err
	}
	return durable.Rename(requested, filepath.Join(dir, startedName))
}
