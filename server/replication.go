// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"strings"
	"time"

	"github.com/prometheus/common/version"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/server/reload"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// replicationOptions returns the options for joining the cluster.
func (s *Server) replicationOptions(state *fsm.FSM) ReplicationOptions {
	cfg := &s.cfg
	c := cfg.Cluster.Node
	if c.QuotaExhausted == nil {
		c.QuotaExhausted = new(cpu.QuotaMeter).IsExhausted
	}
	c.HTTPAddress = s.web.PublishedAddress(c.NodeID)
	c.Version = nodeVersion(ownVersion(), version.GetRevision())
	c.MaxStaleness = cfg.Web.API.Reads.MaxStaleness
	if timeout := cmp.Or(c.ElectionTimeout, cluster.DefaultElectionTimeout); c.MaxStaleness > 0 && c.MaxStaleness < 2*timeout {
		s.logger.Warn("--query.max-staleness is less than twice --cluster.election-timeout, so bounded reads can fail while a silent leader is replaced",
			"max_staleness", c.MaxStaleness, "election_timeout", timeout)
	}
	c.Settings = s.localSettings
	c.Retention = s.localRetention
	c.OnFatal = s.reportFatal
	if cfg.Cluster.ScaleMinFree {
		c.MinFree = min(c.MinFree, disk.DefaultMinFree(cfg.DataDir))
	}
	return ReplicationOptions{
		Cluster: c,
		BeforeStart: func(n *cluster.Node) error {
			protocol.DefaultWindowAttr.Publish(n.Reporter, func() time.Duration { return reload.DefaultWindow })
			n.Leadership.BeforeTerm(s.reloader.SyncExternalLabels)
			s.reloader.Pushed.Join(n, state)
			if err := s.registerGuard(n, state); err != nil {
				return err
			}
			s.openRestartGate(n)
			protocol.LocalFlagsField.Publish(n.Reporter, func() map[string]string { return localFlags(cfg) })
			protocol.ConfigHashField.Publish(n.Reporter, func() string { return s.reloader.Config().Hash })
			protocol.ReloadFailedField.PublishOptional(n.Reporter, func() (bool, bool) {
				ok, _ := s.reloader.LastReload()
				return true, !ok
			})
			protocol.ReloadErrorField.PublishOptional(n.Reporter, s.reloader.Failure)
			return nil
		},
		DigestInterval:  cfg.Cluster.DigestInterval,
		MaxSeries:       cfg.Storage.MaxSeries,
		RetentionPolicy: func() expiry.Policy { return s.reloader.Config().Policy.Policy },
		ZeroSamples:     cfg.Features.has("created-timestamp-zero-ingestion"),
		StartTimestamps: cfg.Features.has("st-storage"),
		IslandAfter:     cfg.Cluster.IslandAfter,
		IslandChanged:   replaceableNotification(s.notifications),
	}
}

// localSettings returns the replicated settings according to this node's flags and configuration
// file. They take effect once a majority of the voters has the same values.
func (s *Server) localSettings() entry.Settings {
	c := s.reloader.Config()
	settings := c.Settings()
	settings.ReplicaLabels = strings.Join(s.cfg.Storage.ReplicaLabels, "\n")
	if settings.Bucket = s.cfg.LongTerm.ConfigFile != ""; settings.Bucket {
		settings.BucketRetention = c.Policy.Policy.Extend(s.cfg.LongTerm.Retention)
	}
	return settings
}

// localRetention returns the retention that this node is configured with.
func (s *Server) localRetention() settings.Retention {
	c := s.reloader.Config()
	limits := s.localRetentionLimits(c)
	return settings.Retention{
		Time: limits.Time, Size: limits.Size, Policy: c.Policy.Vote, UndoWindow: s.cfg.Storage.UndoWindow,
		DefaultRule: c.Policy.Policy.DefaultRetention(),
		Percentage:  c.File.StorageConfig.TSDBConfig.Retention.Percentage,
	}
}
