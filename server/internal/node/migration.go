// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package node

import (
	"github.com/deucaliondb/deucalion/history/adopt"
	"github.com/deucaliondb/deucalion/internal/coordination/attribute"
)

// migrationAttr is reported by a node while it migrates a Prometheus data directory.
var migrationAttr = attribute.NewKey[adopt.Progress]("adopting")

// StartMigration imports, in the background, the blocks and the write-ahead log that a Prometheus
// server has left in the data directory. The migration stops when the cluster shuts down.
func StartMigration(env Env, r *Replication) *adopt.Migrator {
	return adopt.Start(adopt.Options{
		Dir: env.Dir, Cluster: r.Cluster, FSM: r.FSM, Imports: r.Imports,
		Logger: env.ComponentLogger("adopt"), Registerer: env.Registerer,
	})
}
