// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"time"

	"github.com/deucaliondb/deucalion/internal/stats/usage"
	"github.com/deucaliondb/deucalion/server/internal/node"
)

// usageFlushTimeout is short because the flush cannot succeed when all nodes stop together.
const usageFlushTimeout = time.Second

// startUsage starts recording when metrics are used.
func startUsage(env node.Env, repl *node.Replication) *usage.Tracker {
	if unrecorded != "" {
		return nil
	}
	tracker := usage.New(usage.Options{
		Cluster: repl.Cluster, State: repl.FSM,
		Now: func() time.Time {
			now, _ := repl.Cluster.TrustedTime()
			return now
		},
		Logger: env.ComponentLogger("metric usage"), Registerer: env.Registerer,
	})
	env.Shutdown.DeferBestEffort(usageFlushTimeout, tracker.Flush, env.Logger, "Failed to replicate the latest metric usage during shutdown")
	env.Shutdown.Go(tracker.Run)
	return tracker
}
