// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/deucaliondb/deucalion/history/migrate"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// rescueForeignBlocks moves the blocks that someone has put among the live blocks to where the
// migration finds them, because a start deletes all live blocks.
func rescueForeignBlocks(env environment) error {
	for _, block := range blocks.Foreign(env.dir) {
		to := filepath.Join(env.dir, filepath.Base(block))
		for _, err := os.Lstat(to); err == nil; _, err = os.Lstat(to) {
			to += ".duplicate"
		}
		if err := durable.Rename(block, to); err != nil {
			return fmt.Errorf("move the foreign block %s out of the directory of the node's own blocks: %w", block, err)
		}
		env.logger.Warn("Moved a foreign block out of the directory of the node's own blocks", "from", block, "to", to)
	}
	return nil
}

// startMigration imports, in the background, the blocks and the write-ahead log that a Prometheus
// server has left in the data directory. The migration stops when the cluster shuts down.
func startMigration(env environment, r *replication) *migrate.Migrator {
	defer r.releaseDeletes() // The migration holds them itself if it has files.
	return migrate.Start(migrate.Options{
		Dir: env.dir, Cluster: r.Cluster, FSM: r.FSM, Imports: r.Imports, Head: r.head,
		Logger: env.componentLogger("adopt"), Registerer: env.registerer,
	})
}
