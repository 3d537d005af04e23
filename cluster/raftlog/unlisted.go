// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"path/filepath"
	"sync/atomic"

	"github.com/hashicorp/raft-wal/types"

	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// keepUnlisted renames the segments that raft-wal would delete while it opens a log, because its
// metadata does not list them. In a file copy, the metadata may be missing or from another time, and
// the segments may be the last copy of their entries. Package leftover deletes them later.
type keepUnlisted struct {
	types.VFS
	opened atomic.Bool
}

func (k *keepUnlisted) Delete(dir, name string) error {
	if _, onDisk := k.VFS.(segmentFiles); k.opened.Load() || !onDisk {
		return k.VFS.Delete(dir, name)
	}
	path := filepath.Join(dir, name)
	return durable.Rename(path, path+".unlisted")
}
