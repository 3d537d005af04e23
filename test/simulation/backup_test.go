// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/backup"
	apiclient "github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// settlingTime is how long a new cluster may take to agree on its settings and find its bucket.
const settlingTime = 15 * time.Second

func noProgress(int64) apiclient.Progress { return func(int64) {} }

// backUpTo takes a backup through p, as "deucalion backup" does.
func (w *world) backUpTo(to objstore.Bucket, p *process, selfContained bool) *backup.Backup {
	w.Helper()
	repository := backup.NewRepository(to, w.dir, w.logger)
	take := repository.Take
	if selfContained {
		take = func(ctx context.Context, node apiclient.Endpoint) (*backup.Backup, error) {
			return repository.TakeSelfContained(ctx, node, func(*backup.Backup) {})
		}
	}
	b, err := take(w.Context(), p.endpoint())
	require.NoError(w, err, "backup through %s", p.m.id)
	return b
}

// restoreTo runs a restore through p. x needs only the source and the options.
func (w *world) restoreTo(p *process, x backup.Restore) {
	w.Helper()
	x.To, x.TempDir, x.Logger, x.Progress = p.endpoint(), w.dir, w.logger, noProgress
	require.NoError(w, x.Run(w.Context()), "restore through %s", p.m.id)
}

// replaceCluster stops all nodes, and starts an empty cluster on new machines. policy may be nil.
func (w *world) replaceCluster(nodes int, flags storageFlags, policy *expiry.Policy) {
	w.stopAll()
	w.machines, w.storageFlags, w.firstPolicy = nil, flags, policy
	w.startNodes(nodes)
	w.awaitHealthy()
	time.Sleep(settlingTime)
}
