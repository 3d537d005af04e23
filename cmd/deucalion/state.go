// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/common/version"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/util/runutil"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/capacity"
	"github.com/deucaliondb/deucalion/cluster/digest"
	"github.com/deucaliondb/deucalion/cluster/diskspace"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/retention"
	"github.com/deucaliondb/deucalion/cluster/snapshots"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/island"
)

// openState opens the state machine from its newest snapshot.
func (n *node) openState() (err error) {
	o := n.opts
	if n.snapshots, err = snapshots.Open(o.dataDir, n.logger); err != nil {
		return fmt.Errorf("open snapshots: %w", err)
	}
	n.fsm, err = fsm.Open(fsm.Options{
		Dir: o.dataDir, Logger: n.logger.With("component", "fsm"), Registerer: n.registry, Storage: o.storage,
		StartTimestamps: o.features.has("st-storage"),
	}, "")
	if err != nil {
		return err
	}
	n.onClose(n.fsm.Close)
	n.config.add("db_storage", func(c *config.Config) error {
		n.fsm.Storage().SetFloatEncoding(o.floatEncoding(c))
		return nil
	})
	n.onClose(n.closeHistory)
	promauto.With(n.registry).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "prometheus_tsdb_lowest_timestamp_seconds",
		Help: "Lowest timestamp that a query may find. The largest integer if there is no sample.",
	}, func() float64 {
		return float64(n.oldest()) / 1000
	})
	return n.snapshots.Restore(n.fsm)
}

// startCluster joins the other nodes.
func (n *node) startCluster() (err error) {
	if err := n.useKubernetes(); err != nil {
		return err
	}
	o, c := n.opts, n.opts.cluster
	c.Dir = o.dataDir
	c.Credentials = o.access.credentials
	c.HTTPAddress = n.server.address().String()
	c.Version = version.Version
	c.LogSegmentBytes = int(o.logSegmentBytes)
	c.MaxStaleness = o.api.Reads.MaxStaleness
	c.Settings, c.Retention = n.ownSettings, n.ownRetention
	if !o.minFreeSet { // the default is less on a small file system
		c.MinFree = min(c.MinFree, diskspace.DefaultMinFree(o.dataDir))
	}
	c.Logger = n.logger.With("component", "cluster")
	c.Registerer = n.registry
	c.OnFatal = func(err error) { giveReason(n.fatal, err) }
	n.cluster, err = cluster.Open(c, n.fsm, n.snapshots)
	if err != nil {
		return fmt.Errorf("start cluster: %w", err)
	}
	n.cluster.BeforeTerm(n.config.followLabels)
	n.onStop(clusterTimeout, func(ctx context.Context) error {
		if err := n.cluster.Shutdown(ctx); err != nil {
			return fmt.Errorf("stop cluster: %w", err)
		}
		return nil
	})
	if n.imports, err = imports.New(o.dataDir, n.cluster, n.fsm, n.logger.With("component", "imports"), n.registry); err != nil {
		return err
	}
	every := time.Duration(o.digestInterval)
	if every == 0 {
		every = -1 // never
	}
	n.digests = digest.New(digest.Options{
		Cluster: n.cluster, FSM: n.fsm, Interval: every, Logger: n.logger.With("component", "digest"), Registerer: n.registry,
	})
	retention.Keep(n.cluster, n.fsm, func() (time.Duration, int64) {
		k := n.config.config().retention(o.dataDir)
		return k.time, k.size
	}, n.notShipped(), n.logger.With("component", "retention"), n.registry)
	followMembers := capacity.Keep(n.cluster, n.fsm, int64(o.maxSeries), n.registry)
	n.cluster.Show("config_hash", func() any { return n.config.config().hash })
	if err := n.cluster.Start(); err != nil {
		return fmt.Errorf("start cluster: %w", err)
	}
	followMembers()
	n.config.inForce, n.config.share = n.cluster.ExternalLabels, n.cluster.ApplySettings
	n.appender = appender.New(appender.Options{
		FSM: n.fsm, Proposer: n.cluster, Clock: n.cluster, Registerer: n.registry,
		ZeroSamples: o.features.has("created-timestamp-zero-ingestion"), Logger: n.logger.With("component", "appender"),
	})
	n.island = island.New(island.Options{
		Dir: o.dataDir, After: time.Duration(o.islandAfter), Cluster: n.cluster, FSM: n.fsm, Imports: n.imports, Appendable: n.appender,
		StartTimestamps: o.features.has("st-storage"), Changed: n.noteIsland, Logger: n.logger.With("component", "island"), Registerer: n.registry,
	})
	return nil
}

// noteIsland keeps /api/v1/notifications true. notice is "" while there is a majority.
func (n *node) noteIsland(notice string) {
	if n.islandNotice != "" {
		n.notices.DeleteNotification(n.islandNotice)
	}
	if n.islandNotice = notice; notice != "" {
		n.notices.AddNotification(notice)
	}
}

// watchMajority lets this node go on by itself when it reaches no majority.
func (n *node) watchMajority() error {
	n.island.Start()
	n.onClose(n.island.Stop)
	return nil
}

// handOver moves the leadership when this node stops.
func (n *node) handOver() error {
	n.onEnd(handOverTimeout, n.cluster.HandOver)
	return nil
}

// What /api/v1/notifications shows of a node's life, besides Prometheus's own text about a failed reload.
const (
	startingUp   = "Deucalion is starting and catching up with the cluster."
	shuttingDown = "Deucalion is shutting down and gracefully stopping all operations."
)

// awaitStart takes the notice of the start back once the node has caught up.
func (n *node) awaitStart() error {
	n.untilStop(func(ctx context.Context) {
		err := runutil.Retry(200*time.Millisecond, ctx.Done(), func() error {
			err := n.cluster.Ready()
			if errors.Is(err, cluster.ErrDiskFull) || errors.Is(err, cluster.ErrClockOff) { // they come after the catching up
				return nil
			}
			return err
		})
		if err == nil {
			n.started()
			n.notices.DeleteNotification(startingUp)
		}
	})
	return nil
}
