// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"context"
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// This file warns about data that is one level too high or too low in the data directory. Like
// Prometheus, the node does not read such data, so it would look empty for no visible reason.

// ownDirs are the directories in which the node itself keeps blocks or a write-ahead log.
var ownDirs = []string{
	"live", "raft", "snapshots-raft", "snapshots", "imports", WorkDirName, "leftover", "island", "remote-write", "objstore-cache",
}

// stray is data in the data directory that the migration does not find.
type stray struct{ path, found, remedy string }

// warnAboutStrays logs each stray in dir once, until ctx is canceled.
func warnAboutStrays(ctx context.Context, dir string, logger *slog.Logger) {
	var logged []stray
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, timeutil.Until(scanInterval)) {
		strays := findStrays(dir)
		for _, s := range strays {
			if !slices.Contains(logged, s) {
				logger.Warn("Ignoring misplaced Prometheus data in the data directory", "path", s.path, "found", s.found, "remedy", s.remedy)
			}
		}
		logged = strays
	}
}

// findStrays examines the data directory dir and the directories directly in it.
func findStrays(dir string) (strays []stray) {
	if hasBlockFiles(dir) {
		strays = append(strays, stray{
			dir, "the files of a block",
			"move meta.json, index, chunks and tombstones into " + blockDirFor(dir, dir),
		})
	}
	entries, _ := os.ReadDir(dir) // The migration reports the error.
	for _, e := range entries {
		if e.Type().IsRegular() || isKnownEntry(e.Name()) {
			continue
		}
		path := filepath.Join(dir, e.Name())
		if s, ok := examineSubdir(dir, path); ok {
			strays = append(strays, s)
		}
	}
	return strays
}

// isKnownEntry reports whether the node or Prometheus creates an entry of this name.
func isKnownEntry(name string) bool {
	// Both add suffixes to blocks that they are writing, deleting or have set aside.
	_, err := ulid.ParseStrict(name[:min(len(name), ulid.EncodedSize)])
	isSetAside := strings.HasPrefix(name, "before-recovery-") || strings.HasPrefix(name, "island-unmerged-")
	isCorrupt := strings.Contains(name, durable.CorruptSuffix)
	return err == nil || isSetAside || isCorrupt || slices.Contains(ownDirs, name) || slices.Contains(headParts, name)
}

// examineSubdir reports whether path, which is directly in the data directory dir, is a stray.
func examineSubdir(dir, path string) (stray, bool) {
	sources, _ := sourceNames(path) // An unreadable directory, such as lost+found, has none.
	switch {
	case hasBlockFiles(path):
		return stray{path, "a block whose directory is not named after its ULID", "rename it to " + blockDirFor(dir, path)}, true
	case len(sources) == 0:
		return stray{}, false
	case exists(filepath.Join(path, "raft")): // The manual moves a node's data aside in this way.
		return stray{}, false
	case isUploaded(filepath.Join(path, sources[0])): // Such blocks can hold deleted samples.
		return stray{path, "a backup or a bucket", "to add its samples to the cluster, use deucalion restore"}, true
	}
	return stray{
		path, "a snapshot or data directory of Prometheus",
		"move its contents directly into " + dir + ", or run deucalion import on it and remove it",
	}, true
}

func hasBlockFiles(dir string) bool {
	return exists(filepath.Join(dir, "meta.json")) && exists(filepath.Join(dir, "index"))
}

// isUploaded reports whether the meta.json of a block has the section that an upload adds.
func isUploaded(block string) bool {
	var meta struct {
		Thanos json.RawMessage `json:"thanos"`
	}
	text, err := os.ReadFile(filepath.Join(block, "meta.json"))
	return err == nil && json.Unmarshal(text, &meta) == nil && meta.Thanos != nil
}

// blockDirFor names the directory in the data directory dir in which the block files in from belong.
func blockDirFor(dir, from string) string {
	meta, err := blocks.ReadMeta(from)
	if err != nil {
		return "a directory in " + dir + " that is named after the ulid in meta.json"
	}
	return filepath.Join(dir, meta.ULID.String())
}

func exists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}
