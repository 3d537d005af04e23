// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/promql"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/maintenance"
	"github.com/deucaliondb/deucalion/cluster/requirement"
	"github.com/deucaliondb/deucalion/monitor/remote"
	"github.com/deucaliondb/deucalion/monitor/rules"
	"github.com/deucaliondb/deucalion/monitor/scrape"
	"github.com/deucaliondb/deucalion/server/reload"
	"github.com/deucaliondb/deucalion/storage"
)

// Config configures a Server. Most fields correspond to a flag of the deucalion command, and
// docs/reference/flags.md lists their defaults. [DefaultConfig] has all of them.
//
// Some fields are the option structs of other packages. The caller sets their plain values, such
// as limits and timeouts. The server sets the fields that refer to other components.
type Config struct {
	// DataDir is the directory for everything that the node stores.
	DataDir  string
	File     reload.FileConfig
	Features Features

	Web      WebConfig
	Storage  StorageConfig
	LongTerm LongTermConfig
	Cluster  ClusterConfig
	Query    QueryConfig

	Scrape      scrape.Options
	Rules       rules.Options
	RemoteWrite remote.ShipperOptions

	// BackupInterval is the time between scheduled backups, or 0 if there are none.
	BackupInterval time.Duration
	// BackupSelfContained makes the scheduled backups copy long-term storage. If it is nil, their
	// destination decides.
	BackupSelfContained *bool

	// Logger defaults to slog.Default().
	Logger *slog.Logger
	// Registry receives all metrics and is served at /metrics. If it is nil, the server creates
	// one, which also has the metrics of the process and of the Go runtime.
	Registry *prometheus.Registry
	// ApplyRuntime, if not nil, is called with the result of Server.RuntimeConfig whenever the
	// configuration file is applied. These settings affect the whole process, so the server leaves
	// them to its caller.
	ApplyRuntime func(config.RuntimeConfig) error
	// Restart says how to restart the process when an operator asks for it.
	Restart maintenance.RestartProcess

	Hooks Hooks
}

// ReloadOptions returns the files that c names, and the settings that affect how they are read.
func (c *Config) ReloadOptions() reload.Options {
	return reload.Options{
		File:               c.File,
		DataDir:            c.DataDir,
		WebConfigFile:      c.Web.ConfigFile,
		RolesFile:          c.Web.RolesFile,
		PolicyFile:         c.Storage.RetentionPolicyFile,
		BucketFile:         c.LongTerm.ConfigFile,
		Retention:          c.Storage.retention(),
		BucketRetention:    c.LongTerm.Retention,
		ExtraScrapeMetrics: c.Features.has("extra-scrape-metrics"),
		PreferProtobuf:     c.Features.has("created-timestamp-zero-ingestion") || c.Features.has("st-storage"),
		StartTimestamps:    c.Features.has("st-storage"),
		Parser:             c.Features.parser(),
		Logger:             cmp.Or(c.Logger, slog.Default()),
	}
}

// WebConfig configures the HTTP server.
type WebConfig struct {
	// ListenAddresses must not be empty. The first element is advertised to the other nodes.
	ListenAddresses []string
	// ConfigFile is the path of the exporter-toolkit file for TLS and basic authentication, or "".
	ConfigFile string
	// RolesFile is the path of the file that assigns roles to callers. "" disables roles.
	RolesFile string
	// ExternalURL is the URL under which users reach the node. If it is empty, it is derived from
	// the host name and the first listen address.
	ExternalURL string
	// CORSOrigin is a regular expression for the allowed origins. It is fully anchored.
	CORSOrigin  string
	ReadTimeout time.Duration
	// MaxConnections limits the connections that are served concurrently, across all listeners.
	MaxConnections int
	// MaxNotificationSubscribers limits the clients of /api/v1/notifications/live.
	MaxNotificationSubscribers int
	// Chosen holds the receivers and the roles if their setting is explicit. One that is off is then
	// off on purpose, so the node serves although the cluster has it.
	Chosen requirement.Set
	API    api.Config
}

// StorageConfig configures the local storage.
type StorageConfig struct {
	Options storage.Options
	// RetentionTime and RetentionSize (in bytes) apply if the configuration file sets no retention.
	// If both are 0, samples are kept for 15 days.
	RetentionTime time.Duration
	RetentionSize int64
	// RetentionPolicyFile is the path of the file with retention rules by selector, or "".
	RetentionPolicyFile string
	// UndoWindow is the settings.Retention.UndoWindow of this node.
	UndoWindow time.Duration
	// MaxSeries is the number of series that this node can hold, or capacity.Auto. 0 means no
	// limit.
	MaxSeries int64
	// ReplicaLabels are the sorted names of the labels that distinguish the replicas of an HA pair.
	ReplicaLabels []string
}

// LongTermConfig configures long-term storage in a bucket.
type LongTermConfig struct {
	// ConfigFile is the path of a Thanos object storage configuration. "" disables long-term
	// storage.
	ConfigFile string
	// CacheBytes is the maximum size of the on-disk cache. 0 disables queries against the bucket.
	CacheBytes int64
	// Retention is how long blocks are kept in the bucket. 0 keeps them permanently.
	Retention time.Duration
}

// ClusterConfig configures the node's membership in the cluster.
type ClusterConfig struct {
	// Node has a safer default here than in package cluster. Without Credentials, KeySecret and
	// ListenAddress, a single node listens on 127.0.0.1:9190, and New warns about a node that expects
	// peers. Without credentials, anyone who can reach the address can read and change all data.
	Node cluster.Config
	// ScaleMinFree lowers Node.MinFree on a small file system. See disk.DefaultMinFree.
	ScaleMinFree bool
	// DigestInterval is the time between consistency checks across the nodes. 0 disables them.
	DigestInterval time.Duration
	// IslandAfter is how long a node without quorum waits before it enters island mode, the
	// degraded mode in which it scrapes and alerts on its own. 0 disables island mode.
	IslandAfter time.Duration
	// Kubernetes discovers the other nodes as the pods of this pod's StatefulSet.
	Kubernetes bool
	// KeySecret is the name of a Kubernetes Secret that holds the cluster key. If it is set, it
	// replaces Node.Credentials.
	KeySecret string
}

// QueryConfig configures the PromQL engine.
type QueryConfig struct {
	Engine promql.EngineOpts
	// MaxConcurrency limits the queries that run concurrently. 0 selects the default.
	MaxConcurrency int
	// NoFastPaths leaves all evaluation of PromQL to Prometheus's engine.
	NoFastPaths bool
	// ResultCacheBytes limits the cached results of range queries. 0 disables the cache.
	ResultCacheBytes int64
}
