// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"time"

	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/notifier"
	"github.com/prometheus/prometheus/promql"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/capacity"
	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/monitor/remote"
	"github.com/deucaliondb/deucalion/monitor/rules"
	"github.com/deucaliondb/deucalion/monitor/scrape"
	"github.com/deucaliondb/deucalion/server/reload"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// DefaultConfig returns the configuration of the deucalion command without flags. The flags take
// their defaults from it.
//
// File.Path and Cluster.Node.ListenAddress are empty, because their defaults depend on other
// fields.
func DefaultConfig() Config {
	return Config{
		DataDir: "data/",
		File:    reload.FileConfig{AutoReloadInterval: 30 * time.Second},
		Web:     defaultWebConfig(),
		Storage: StorageConfig{
			Options:    storage.Options{ScrubInterval: 24 * time.Hour},
			UndoWindow: expiry.DefaultUndoWindow,
			MaxSeries:  capacity.Auto,
		},
		LongTerm: LongTermConfig{CacheBytes: 10 << 30},
		Cluster: ClusterConfig{
			Node: cluster.Config{
				LogStore:          raftlog.WAL,
				ElectionTimeout:   cluster.DefaultElectionTimeout,
				UpgradeUndoWindow: 7 * 24 * time.Hour,
				MinFree:           1 << 30,
				SnapshotMaxRate:   64 << 20,
			},
			ScaleMinFree:   true,
			DigestInterval: time.Hour,
			IslandAfter:    15 * time.Second,
		},
		Query: QueryConfig{
			Engine:           promql.EngineOpts{LookbackDelta: 5 * time.Minute, Timeout: 2 * time.Minute, MaxSamples: 50_000_000},
			MaxConcurrency:   20,
			ResultCacheBytes: 256 << 20,
		},
		Scrape: scrape.Options{
			Mode:              scrape.ShardSpread,
			DiscoveryInterval: model.Duration(5 * time.Second),
		},
		Rules: rules.Options{
			OutageTolerance:    time.Hour,
			ForGracePeriod:     10 * time.Minute,
			ResendDelay:        time.Minute,
			MaxConcurrentEvals: 4,
			QueueCapacity:      10_000,
			MaxBatchSize:       notifier.DefaultMaxBatchSize,
			Drain:              true,
		},
		RemoteWrite: remote.ShipperOptions{FlushDeadline: time.Minute},
	}
}

func defaultWebConfig() WebConfig {
	c := WebConfig{
		ListenAddresses:            []string{"0.0.0.0:9090"},
		CORSOrigin:                 ".*",
		ReadTimeout:                5 * time.Minute,
		MaxConnections:             512,
		MaxNotificationSubscribers: 16,
	}
	c.API.Reads = readgate.DefaultOptions()
	c.API.RemoteRead = api.RemoteReadLimits{Samples: 50_000_000, Concurrency: 10, BytesInFrame: 1 << 20}
	c.API.Write.Accept = remoteapi.MessageTypes{remoteapi.WriteV1MessageType, remoteapi.WriteV2MessageType}
	c.API.Search.MaxLimit = 10_000
	c.API.Pages = api.PageOptions{
		Title:            "Deucalion Time Series Collection and Processing Server",
		ConsoleTemplates: "consoles",
		ConsoleLibraries: "console_libraries",
	}
	return c
}

// withDefaults replaces the zero values with which a node cannot work. It keeps each zero that has
// a meaning, because flags such as --cluster.island-after=0 rely on that meaning.
func (c Config) withDefaults() Config {
	d := DefaultConfig()
	setDefault(&c.DataDir, d.DataDir)
	if c.File.Path == "" && !c.File.Optional {
		c.File.Path, c.File.Optional = config.DefaultFile, true
	}

	setDefault(&c.Web.MaxConnections, d.Web.MaxConnections)
	setDefault(&c.Web.API.Reads.MaxStaleness, d.Web.API.Reads.MaxStaleness)

	setDefault(&c.Query.MaxConcurrency, d.Query.MaxConcurrency)
	setDefault(&c.Query.Engine.LookbackDelta, d.Query.Engine.LookbackDelta)
	setDefault(&c.Query.Engine.Timeout, d.Query.Engine.Timeout)
	setDefault(&c.Query.Engine.MaxSamples, d.Query.Engine.MaxSamples)

	setDefault(&c.Rules.QueueCapacity, d.Rules.QueueCapacity)
	setDefault(&c.Rules.MaxBatchSize, d.Rules.MaxBatchSize)

	if c.Hooks.Listen == nil {
		c.Hooks.Listen = web.BindTCP
	}
	if c.Cluster.Node.Hooks.Room == nil {
		c.Cluster.Node.Hooks.Room = durable.DiskSpace
	}
	return c
}

func setDefault[T comparable](field *T, value T) { *field = cmp.Or(*field, value) }
