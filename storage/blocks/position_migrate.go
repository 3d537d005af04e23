// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"io/fs"
	"os"
)

// inSnapshot recognizes the blocks of earlier releases, which did not always record a position.
func inSnapshot(dir, block string) bool {
	names, _ := fs.Glob(os.DirFS(dir), "snapshots-raft/*/data/blocks/"+block) // Only fails for a malformed pattern.
	return len(names) > 0
}
