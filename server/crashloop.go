// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/util/runutil"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/quarantine"
)

// activity records the in-flight work of this process on disk, so that after a crash the next
// process knows which work was running. Startup itself counts as such work.
type activity struct {
	file      *quarantine.InflightFile
	lastCrash *protocol.InflightCrash // nil unless the previous process crashed
	endStart  func()
}

// openActivity opens the activity file and records that the node is starting. If the file cannot
// be written, for example because the disk is full, the node runs without it.
func openActivity(env environment) *activity {
	failures := promauto.With(env.registerer).NewCounter(prometheus.CounterOpts{
		Name: "deucalion_activity_file_failures_total",
		Help: "Failed attempts to access work.active, the file from which the next start learns which work was running during a crash.",
	})
	file, lastCrash := quarantine.OpenInflight(filepath.Join(env.dir, "work.active"), func(err error) {
		failures.Inc()
		env.logger.Warn("Failed to access the activity file; the next start may not report which work was running during a crash", "err", err)
	})
	env.shutdown.Defer(file.Close)
	const kind = "start"
	slot := file.Begin(quarantine.InflightID(kind, ""), kind, "loading the newest snapshot and replaying the log", false)
	return &activity{file: file, lastCrash: lastCrash, endStart: func() { file.End(slot) }}
}

// watchStartup waits in the background until c has caught up with the cluster. It then records that
// startup is complete and calls done.
func (a *activity) watchStartup(env environment, c *cluster.Node, done func()) {
	env.shutdown.Go(func(ctx context.Context) {
		err := runutil.Retry(200*time.Millisecond, ctx.Done(), func() error {
			err := c.Ready()
			if errors.Is(err, cluster.ErrDiskFull) || errors.Is(err, cluster.ErrClockOff) {
				return nil // Ready only reports these once the node has caught up.
			}
			return err
		})
		if err == nil {
			a.endStart()
			done()
		}
	})
}

// close closes the activity file, so that the next process does not assume a crash. It is only
// needed if the process exits without running the shutdown steps.
func (a *activity) close() error { return a.file.Close() }

// startQuarantine starts crash-loop protection, which stops a single scrape, rule, query or write
// from crashing every node in turn.
func startQuarantine(env environment, c *cluster.Node, a *activity) *quarantine.Quarantine {
	q := quarantine.New(quarantine.Options{
		Roster: c.Roster, RPC: c.RPC, Reporter: c.Reporter, Dir: env.dir, File: a.file, Last: a.lastCrash,
		Logger: env.componentLogger("suspects"), Registerer: env.registerer, Memory: env.memory,
	})
	q.Start()
	env.shutdown.Defer(q.Stop)
	return q
}
