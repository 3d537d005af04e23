// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/hashicorp/raft-wal/types"

	"github.com/deucaliondb/deucalion/internal/durable"
)

const unlistedSuffix = ".unlisted"

// keepUnlisted renames the segments that raft-wal would delete while it opens a log, because its
// metadata does not list them. In a file copy, the metadata may be missing or from another time, and
// the segments may be the last copy of their entries. snapshotstore.DiscardLeftover deletes them
// later.
type keepUnlisted struct {
	types.VFS
	opened atomic.Bool
}

func (k *keepUnlisted) Delete(dir, name string) error {
	if _, onDisk := k.VFS.(segmentFiles); k.opened.Load() || !onDisk {
		return k.VFS.Delete(dir, name)
	}
	path := filepath.Join(dir, name)
	return durable.Rename(path, path+unlistedSuffix)
}

// verifyUnlisted checks that the newest segment in dir is listed. raft-wal lists a segment before it
// creates the file, so a crash leaves only older ones unlisted.
func verifyUnlisted(dir string) error {
	files, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var newest string // The rest of a name after the first index: a sequence number of fixed width.
	for _, f := range files {
		_, rest, _ := strings.Cut(f.Name(), "-")
		if strings.Contains(rest, ".wal") {
			newest = max(newest, rest)
		}
	}
	if !strings.HasSuffix(newest, unlistedSuffix) {
		return nil
	}
	err = fmt.Errorf("segment %s is newer than the metadata of the log, as in a file copy of a running node", newest)
	return &CorruptionError{PartLog, dir, err}
}
