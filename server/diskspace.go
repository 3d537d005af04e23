// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"io/fs"
	"os"
	"path/filepath"

	"github.com/deucaliondb/deucalion/history/migrate"
	"github.com/deucaliondb/deucalion/storage"
)

// bucketCacheDir is the directory of the object storage cache, within the data directory.
const bucketCacheDir = "objstore-cache"

// scratchPatterns match the directories in which a process builds temporary blocks.
var scratchPatterns = []string{bucketCacheDir + "/block-*", "imports/*.upload", migrate.WorkDirName}

// removeScratch deletes the temporary blocks of an earlier process. Their owners would do so too
// late, because the blocks may have filled the disk so that the node cannot start.
func removeScratch(env environment) {
	for _, pattern := range scratchPatterns {
		names, _ := fs.Glob(os.DirFS(env.dir), pattern) // Only fails for a malformed pattern.
		for _, name := range names {
			if err := os.RemoveAll(filepath.Join(env.dir, name)); err != nil {
				env.logger.Warn("Failed to remove a temporary directory", "dir", name, "err", err)
			}
		}
	}
}

// cacheHasSpace implements store.Options.Room. The page cache grows only while the largest rewrite
// would still fit, so that reservations seldom have to clear it. Without headroom, the result says
// whether the cache may stay.
func cacheHasSpace(s *storage.Store, headroom int64) bool {
	budget := s.DiskBudget()
	if headroom > 0 {
		headroom = min(max(headroom, s.BlocksSize()), budget.MaxBlockBytes())
	}
	return budget.AvailableToCache() > headroom
}
