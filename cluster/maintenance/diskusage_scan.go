// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// sectorBytes is the unit of syscall.Stat_t.Blocks.
const sectorBytes = 512

// directories has the entries of the data directory whose names are fixed.
var directories = map[string]UsageKind{
	"live":           Blocks,
	"raft":           RaftLog,
	"snapshots-raft": RaftSnapshots,
	"snapshots":      UserSnapshots,
	"imports":        Imports,
	"adopting":       Imports,
	"leftover":       Quarantined,
	"island":         Island,
	"remote-write":   Island,
	"objstore-cache": Cache,
	"wal":            Prometheus,
	"wbl":            Prometheus,
	"chunks_head":    Prometheus,
}

// kindOf classifies an entry of the data directory.
func kindOf(name string) UsageKind {
	_, isBlock := blockID(name)
	switch {
	case strings.Contains(name, durable.CorruptSuffix):
		return Quarantined
	case strings.HasPrefix(name, "before-recovery-"):
		return BeforeRecovery
	case isBlock, strings.HasPrefix(name, "chunk_snapshot."):
		return Prometheus
	}
	return cmp.Or(directories[name], Other)
}

// blockID parses the name of a block's directory, which may have a suffix.
func blockID(name string) (ulid.ULID, bool) {
	id, err := ulid.ParseStrict(name[:min(len(name), ulid.EncodedSize)])
	return id, err == nil
}

// scanUsage measures the data directory dir, on whose file system usedBytes are in use. It reads only
// metadata, and does not enter unknown directories, so its cost follows the number of blocks.
//
// The list is usable even with an error: the files that scanUsage cannot examine count as Other.
func scanUsage(dir string, usedBytes int64, samples Samples) (UsageList, error) {
	s := scanner{
		list:      UsageList{Bytes: map[UsageKind]int64{}, Held: map[ulid.ULID]bool{}, linkedBy: map[ulid.ULID][]UsageKind{}},
		owners:    map[uint64]UsageKind{},
		liveBytes: map[ulid.ULID]int64{},
	}
	info, err := os.Stat(dir)
	if err != nil {
		return s.list, err
	}
	s.root = statOf(info)
	paths := s.classify(dir)
	for _, kind := range UsageKinds {
		for _, path := range paths[kind] {
			s.walk(path, kind, ulid.Zero)
		}
		usedBytes -= s.list.Bytes[kind]
	}
	s.list.Bytes[Other] = max(0, usedBytes)
	for _, b := range samples.Blocks {
		hidden, awaitingUpload := samples.split(b, s.liveBytes[b.ULID])
		s.list.Bytes[Hidden] += hidden
		s.list.Bytes[AwaitingUpload] += awaitingUpload
		s.list.Bytes[Blocks] -= hidden + awaitingUpload
	}
	return s.list, s.err
}

type scanner struct {
	list      UsageList
	root      *syscall.Stat_t      // The data directory.
	owners    map[uint64]UsageKind // By inode.
	liveBytes map[ulid.ULID]int64
	err       error // The first one.
}

// classify returns the paths of each kind but Other.
func (s *scanner) classify(dir string) map[UsageKind][]string {
	paths := map[UsageKind][]string{}
	for _, e := range s.readDir(dir) {
		kind, path := kindOf(e.Name()), filepath.Join(dir, e.Name())
		if kind == Other {
			continue
		}
		// The separator follows a symbolic link. Deeper links are not followed, because they may loop.
		paths[kind] = append(paths[kind], path+string(filepath.Separator))
		if kind != RaftLog && kind != RaftSnapshots {
			continue
		}
		for _, child := range s.readDir(path) {
			if kindOf(child.Name()) == Quarantined {
				paths[Quarantined] = append(paths[Quarantined], filepath.Join(path, child.Name()))
				s.list.Quarantined = append(s.list.Quarantined, filepath.Join(e.Name(), child.Name()))
			}
		}
	}
	return paths
}

// walk counts the files at or below path. block is the enclosing block, if there is one.
func (s *scanner) walk(path string, kind UsageKind, block ulid.ULID) {
	info, err := os.Lstat(path)
	if err != nil {
		s.recordError(err)
		return
	}
	stat := statOf(info)
	if !info.IsDir() {
		s.count(stat, kind, block)
		return
	}
	if stat.Dev != s.root.Dev {
		return
	}
	id, isBlock := blockID(info.Name())
	if isBlock {
		block = id
	}
	for _, e := range s.readDir(path) {
		s.walk(filepath.Join(path, e.Name()), kind, block)
	}
}

func (s *scanner) count(file *syscall.Stat_t, kind UsageKind, block ulid.ULID) {
	owner, counted := s.owners[file.Ino]
	if counted {
		reclaimable := kind == RaftSnapshots || kind == Imports
		if reclaimable && slices.Contains(unneeded, owner) {
			s.list.Held[block] = true
		}
		if owner == Blocks && slices.Contains(unneeded, kind) && !slices.Contains(s.list.linkedBy[block], kind) {
			s.list.linkedBy[block] = append(s.list.linkedBy[block], kind)
		}
		return
	}
	s.owners[file.Ino] = kind
	bytes := file.Blocks * sectorBytes // Unlike the size, this is right for sparse and preallocated files.
	s.list.Bytes[kind] += bytes
	if kind == Blocks {
		s.liveBytes[block] += bytes
	}
}

func (s *scanner) readDir(dir string) []fs.DirEntry {
	entries, err := os.ReadDir(dir)
	s.recordError(err)
	return entries
}

// recordError ignores files that are deleted during the scan, or are only named like a directory.
func (s *scanner) recordError(err error) {
	if s.err == nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		s.err = err
	}
}

func statOf(info fs.FileInfo) *syscall.Stat_t { return info.Sys().(*syscall.Stat_t) }
