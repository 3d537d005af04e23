// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"

	"github.com/alecthomas/kingpin/v2"
	"github.com/alecthomas/units"
	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/common/model"
	"github.com/prometheus/common/promslog"
	promslogflag "github.com/prometheus/common/promslog/flag"
	"github.com/prometheus/common/version"
	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/requirement"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/monitor/island/trigger"
	"github.com/deucaliondb/deucalion/server"
)

// kubernetesBootstrapExpect is the default of --cluster.bootstrap-expect with --cluster.kubernetes.
const kubernetesBootstrapExpect = 3

const (
	minBlockDurationFlag    = "storage.tsdb.min-block-duration"
	maxBlockDurationFlag    = "storage.tsdb.max-block-duration"
	defaultMaxBlockDuration = "31d"
)

// serverDefaults provides the defaults of the flags. A few flags repeat theirs to keep a released
// spelling, such as 72h instead of 3d. TestFlagDefaultsMatchDefaultConfig compares all of them.
var serverDefaults = server.DefaultConfig()

// options holds the parsed server flags. Flags that also exist in Prometheus have the same name,
// default and meaning. Most flags write directly into the server configuration.
type options struct {
	server  server.Config
	process processOptions
	access  clusterAccess
	ignored ignoredFlags

	featureList         []string
	maxBlockDurationSet bool
	logSegmentBytes     units.Base2Bytes
	unshippedLogBytes   units.Base2Bytes
	unshippedLogSet     bool
	log                 promslog.Config
	configSource        string
	// logLevel is the value of --log.level. The level in log also follows the configuration file.
	logLevel string

	// These record whether a flag was given on the command line.
	configFileSet, minFreeSet, clusterListenSet, bootstrapExpectSet, consistencySet, rolesFileSet bool
	remoteWriteSet, otlpSet                                                                       bool

	// roles is false after --no-web.roles.
	roles bool
}

// parseFlags parses and validates the server flags. After --help or --version, it returns the exit
// code in exit and no options.
func parseFlags(args []string, stdout, stderr io.Writer) (o *options, exit *int, err error) {
	o = &options{}
	app := kingpin.New("deucalion", "A Prometheus server replicated by Raft.").UsageWriter(stdout).ErrorWriter(stderr)
	app.Version(version.Print("deucalion"))
	app.HelpFlag.Short('h')
	app.Terminate(func(code int) { exit = &code })
	useGroupedHelp(app)
	o.flags(app)
	if err := cli.ParseArgs(app, args); err != nil || exit != nil {
		return nil, exit, err
	}
	if err := o.check(); err != nil {
		return nil, nil, err
	}
	o.log.Writer = stderr
	logger := promslog.New(&o.log)
	warnAboutMonths(app, logger)
	warnAboutShortBlocks(o.server.Storage.Options.MaxBlockSpan, logger)
	o.logLevel = o.log.Level.String()
	o.server.File.Optional = !o.configFileSet
	o.server.File.Pushed = o.configSource == "cluster"
	o.server.Cluster.ScaleMinFree = !o.minFreeSet
	o.server.Cluster.KeySecret = o.access.keySecret
	if o.access != (clusterAccess{}) { // Otherwise package cluster must see that the node has none.
		o.server.Cluster.Node.Credentials = o.access.credentials
	}
	o.server.Cluster.Node.LogSegmentBytes = int(o.logSegmentBytes)
	if o.unshippedLogSet {
		o.server.Cluster.Node.UnshippedLogBytes = int64(o.unshippedLogBytes)
	}

	values := flagValues(app)
	ignoredDefaults, err := ignoredFlagDefaults()
	maps.Copy(values, ignoredDefaults)
	if values[maxBlockDurationFlag] == values[minBlockDurationFlag] {
		// Equal durations would make a Thanos sidecar wait for blocks to upload. See ignoredFlags. The
		// minimum gives way, because blocks have none.
		values[minBlockDurationFlag] = "0s"
	}
	if !o.maxBlockDurationSet {
		o.server.Storage.Options.MaxBlockSpan = 0
	}
	o.server.Web.API.Status.Flags = values
	return o, nil, err
}

func (o *options) flags(app *kingpin.Application) {
	o.webFlags(app)
	o.storageFlags(app)
	o.queryFlags(app)
	o.clusterFlags(app)
	o.tuningFlags(app)
	o.monitoringFlags(app)
	o.webHandlerFlags(app)
	o.process.flags(app)
	o.ignored.flags(app)
	promslogflag.AddFlags(app, &o.log)
}

func (o *options) webFlags(app *kingpin.Application) {
	app.Flag("config.file", "Prometheus configuration file path. If this flag is not given and the default file does not exist, the built-in defaults are used.").
		Default(config.DefaultFile).IsSetByUser(&o.configFileSet).StringVar(&o.server.File.Path)
	app.Flag("config.source", "Where the Prometheus configuration comes from: \"file\" reads --config.file, and \"cluster\" runs what \"deucalion config push\" has stored and ignores that file.").
		Default("file").EnumVar(&o.configSource, "file", "cluster")
	app.Flag("config.auto-reload", "Enable automatic configuration file reloading. See also --config.auto-reload-interval.").
		Default("false").BoolVar(&o.server.File.AutoReload)
	app.Flag("config.auto-reload-interval", "Specifies the interval for checking and automatically reloading the configuration file upon detecting changes. Only used when --config.auto-reload is set.").
		Default(model.Duration(serverDefaults.File.AutoReloadInterval).String()).SetValue((*model.Duration)(&o.server.File.AutoReloadInterval))
	app.Flag("enable-feature", "Comma separated feature names to enable. All of Prometheus's names are accepted; docs/reference/differences.md lists which have an effect.").
		StringsVar(&o.featureList)
	app.Flag("web.listen-address", "Address to listen on for UI, API, and telemetry. Can be repeated.").
		Default(serverDefaults.Web.ListenAddresses...).StringsVar(&o.server.Web.ListenAddresses)
	app.Flag("web.read-timeout", "Maximum duration before timing out read of the request, and closing idle connections.").
		Default(model.Duration(serverDefaults.Web.ReadTimeout).String()).SetValue((*model.Duration)(&o.server.Web.ReadTimeout))
	app.Flag("web.max-connections", "Maximum number of connections that are served concurrently, across all listeners. Further requests get status 503. Each kind of request can always use an eighth of the limit, and writes at most seven eighths.").
		Default(fmt.Sprint(serverDefaults.Web.MaxConnections)).IntVar(&o.server.Web.MaxConnections)
	app.Flag("web.external-url", "The URL under which this node is externally reachable (for example, if it is served via a reverse proxy). If the URL has a path portion, it will be used to prefix all HTTP endpoints. If omitted, relevant URL components will be derived automatically.").
		PlaceHolder("<URL>").StringVar(&o.server.Web.ExternalURL)
	app.Flag("web.cors.origin", `Regex for CORS origin. It is fully anchored. Example: 'https?://(domain1|domain2)\.com'`).
		Default(serverDefaults.Web.CORSOrigin).StringVar(&o.server.Web.CORSOrigin)
	app.Flag("web.enable-admin-api", "Enable API endpoints for admin control actions.").
		Default("false").BoolVar(&o.server.Web.API.Admin.Enable)
	app.Flag("web.enable-rules-api", "Enable API endpoints to list and change the rule groups that are stored in the cluster. Stored groups are evaluated even without this flag.").
		Default("false").BoolVar(&o.server.Web.API.RuleGroups.Enable)
	app.Flag("web.enable-remote-write-receiver", "Enable API endpoint accepting remote write requests.").
		Default("false").IsSetByUser(&o.remoteWriteSet).BoolVar(&o.server.Web.API.Write.EnableRemoteWrite)
	all := remoteapi.MessageTypes{remoteapi.WriteV1MessageType, remoteapi.WriteV2MessageType}
	app.Flag("web.remote-write-receiver.accepted-protobuf-messages", fmt.Sprintf("List of the remote write protobuf messages to accept when receiving the remote writes. Supported values: %v", all.String())).
		Default(serverDefaults.Web.API.Write.Accept.Strings()...).SetValue(&messageTypes{&o.server.Web.API.Write.Accept})
	app.Flag("web.remote-write-receiver.replica-label", "Label that distinguishes the replicas of an HA pair of Prometheus servers or agents, such as prometheus_replica. The label is removed, and the samples of the replicas are deduplicated into one series. Can be repeated. Cluster-wide: takes effect when a majority of the voters has the same labels.").
		PlaceHolder("<name>").SetValue((*labelNames)(&o.server.Storage.ReplicaLabels))
}

func (o *options) storageFlags(app *kingpin.Application) {
	app.Flag("storage.tsdb.path", "Base path for all data of this node.").
		Default(serverDefaults.DataDir).StringVar(&o.server.DataDir)
	app.Flag("storage.tsdb.retention.time", "How long to retain samples in storage. If neither this flag nor \"storage.tsdb.retention.size\" is set, the retention time defaults to 15d. Units Supported: y, w, d, h, m, s, ms. Cluster-wide: samples are dropped once a majority of the voters would drop them.").
		SetValue(&retentionTime{Duration: (*model.Duration)(&o.server.Storage.RetentionTime)})
	app.Flag("storage.tsdb.retention.size", "Maximum number of bytes that can be stored for blocks. A unit is required, supported units: B, KB, MB, GB, TB, PB, EB. Ex: \"512MB\". Based on powers-of-2, so 1KB is 1024B. The oldest samples are dropped once a majority of the nodes exceeds the limit. It is lowered if it leaves too little of the volume for the Raft log, snapshots and --storage.min-free. Must be the same on all nodes.").
		BytesVar((*units.Base2Bytes)(&o.server.Storage.RetentionSize))
	app.Flag(maxBlockDurationFlag, "Maximum time span of a compacted block on this node. Values below 2h count as 2h. If the flag is 0 or not set, the span is also limited to a tenth of the retention.").
		Default(defaultMaxBlockDuration).IsSetByUser(&o.maxBlockDurationSet).SetValue((*model.Duration)(&o.server.Storage.Options.MaxBlockSpan))
	app.Flag("storage.scrub-interval", "Interval at which all blocks on disk are verified against their checksums. 0 verifies them only after corruption is detected. A node that finds corruption restarts and repairs itself from the other nodes.").
		Default(model.Duration(serverDefaults.Storage.Options.ScrubInterval).String()).SetValue((*model.Duration)(&o.server.Storage.Options.ScrubInterval))
	app.Flag("storage.retention.policy-file", "Path to a file with retention times by series selector. Series that match no rule keep the usual retention time. The file is reloaded with the configuration. Cluster-wide: a policy takes effect once a majority of the voters has it.").
		PlaceHolder("<path>").StringVar(&o.server.Storage.RetentionPolicyFile)
	app.Flag("storage.retention.undo-window", "How long samples are only hidden after the retention time, the retention of object storage or the retention policy was shortened, so that reverting the change loses nothing. 0 removes them at once. Replaced blocks stay in object storage for the same time, and at least 48h. Cluster-wide.").
		Default("72h").SetValue((*undoWindow)(&o.server.Storage.UndoWindow))
	app.Flag("storage.min-free", "Minimum free disk space. Below it, the node transfers leadership, and is not ready while a majority has space. Without such a majority, the cluster rejects samples and alerts in island mode. Below half of it, the node stops replicating samples. The default is capped at a tenth of the file system, and any value is raised to two segments of the Raft log (128MiB). 0 disables the check. Units as for \"storage.tsdb.retention.size\".").
		Default(units.Base2Bytes(serverDefaults.Cluster.Node.MinFree).String()).IsSetByUser(&o.minFreeSet).BytesVar((*units.Base2Bytes)(&o.server.Cluster.Node.MinFree))
	app.Flag("storage.max-series", "Maximum number of series that this node can hold. The lowest limit of all running nodes applies: once it is reached, jobs above their fair share lose new series, and other jobs and rules use a reserve of up to 25% above it. The memory limit (GOMEMLIMIT) also limits the series, and is the only limit with \"auto\". 0 disables both limits.").
		Default((*maxSeries)(&serverDefaults.Storage.MaxSeries).String()).SetValue((*maxSeries)(&o.server.Storage.MaxSeries))
	app.Flag("backup.interval", "Interval of the scheduled backups. The cluster lets \"deucalion backup --if-due\" take one backup per interval, and its metrics report when a backup is overdue. 0 means that there are no scheduled backups. Use the same value on all nodes.").
		Envar("DEUCALION_BACKUP_INTERVAL").Default("0s").SetValue((*model.Duration)(&o.server.BackupInterval))
	app.Flag("backup.self-contained", "Make the scheduled backups also copy long-term storage, as \"deucalion backup --self-contained\" does. On by default, unless they go to the cluster's bucket. --no-backup.self-contained turns it off.").
		SetValue(cli.OptionalBool(&o.server.BackupSelfContained))
	app.Flag("objstore.config-file", "Path to a YAML file in the Thanos format that configures object storage for long-term storage of blocks. Supported types: S3, GCS, AZURE, FILESYSTEM. Must be set on all nodes.").
		PlaceHolder("<file-path>").StringVar(&o.server.LongTerm.ConfigFile)
	app.Flag("objstore.retention", "How long to retain blocks in object storage. 0 keeps them permanently. Units Supported: y, w, d, h, m, s, ms. Cluster-wide: blocks expire once a majority of the voters would expire them.").
		Default("0s").SetValue(&retentionTime{Duration: (*model.Duration)(&o.server.LongTerm.Retention)})
	app.Flag("objstore.cache-size", "Maximum size of the on-disk cache for object storage queries, which serve samples older than the local retention. 0 disables queries against object storage. Units Supported: B, KB, MB, GB, TB, PB, EB.").
		Default(units.Base2Bytes(serverDefaults.LongTerm.CacheBytes).String()).BytesVar((*units.Base2Bytes)(&o.server.LongTerm.CacheBytes))
	app.Flag("storage.remote.read-sample-limit", "Maximum overall number of samples to return via the remote read interface, in a single query. 0 means no limit. This limit is ignored for streamed response types.").
		Default("5e7").SetValue((*sampleLimit)(&o.server.Web.API.RemoteRead.Samples))
	app.Flag("storage.remote.read-concurrent-limit", "Maximum number of concurrent remote read calls. 0 means no limit.").
		Default(fmt.Sprint(serverDefaults.Web.API.RemoteRead.Concurrency)).IntVar(&o.server.Web.API.RemoteRead.Concurrency)
	app.Flag("storage.remote.read-max-bytes-in-frame", "Maximum number of bytes in a single frame for streaming remote read response types before marshalling. Note that client might have limit on frame size as well. 1MB as recommended by protobuf by default.").
		Default(fmt.Sprint(serverDefaults.Web.API.RemoteRead.BytesInFrame)).IntVar(&o.server.Web.API.RemoteRead.BytesInFrame)
}

func (o *options) queryFlags(app *kingpin.Application) {
	app.Flag("query.lookback-delta", "The maximum lookback duration for retrieving metrics during expression evaluations and federation.").
		Default(model.Duration(serverDefaults.Query.Engine.LookbackDelta).String()).SetValue((*model.Duration)(&o.server.Query.Engine.LookbackDelta))
	app.Flag("query.timeout", "Maximum time a query may take before being aborted.").
		Default(model.Duration(serverDefaults.Query.Engine.Timeout).String()).SetValue((*model.Duration)(&o.server.Query.Engine.Timeout))
	app.Flag("query.max-concurrency", "Maximum number of queries executed concurrently. Rules have the same number of slots to themselves.").
		Default(fmt.Sprint(serverDefaults.Query.MaxConcurrency)).IntVar(&o.server.Query.MaxConcurrency)
	app.Flag("query.max-samples", "Maximum number of samples a single query can load into memory. Note that queries will fail if they try to load more samples than this into memory, so this also limits the number of samples a query can return.").
		Default(fmt.Sprint(serverDefaults.Query.Engine.MaxSamples)).IntVar(&o.server.Query.Engine.MaxSamples)
	app.Flag("query.result-cache-size", "Maximum memory for cached results of range queries. The cache never changes a result, and shrinks when the node needs the memory. 0 disables it. Units Supported: B, KB, MB, GB, TB, PB, EB.").
		Default(units.Base2Bytes(serverDefaults.Query.ResultCacheBytes).String()).BytesVar((*units.Base2Bytes)(&o.server.Query.ResultCacheBytes))
	app.Flag("query.disable-fast-paths", "Evaluate all PromQL with Prometheus's engine and functions, on one CPU per query and without the result cache. Results are the same, but queries are slower. Use it to rule out a bug in the faster evaluation.").
		BoolVar(&o.server.Query.NoFastPaths)
	app.Flag("query.consistency", "Default consistency level of reads: local, bounded or linearizable. A request can override it. Unless this flag is set, a node with --cluster.kubernetes answers queries from its local state, with a warning, while no pod has a quorum.").
		Default(string(serverDefaults.Web.API.Reads.Level)).IsSetByUser(&o.consistencySet).EnumVar((*string)(&o.server.Web.API.Reads.Level), string(readgate.Local), string(readgate.Bounded), string(readgate.Linearizable))
	app.Flag("query.max-staleness", "Maximum time by which this node may lag behind the leader and still serve reads at consistency level bounded.").
		Default(model.Duration(serverDefaults.Web.API.Reads.MaxStaleness).String()).SetValue((*model.Duration)(&o.server.Web.API.Reads.MaxStaleness))
}

func (o *options) clusterFlags(app *kingpin.Application) {
	app.Flag("node.id", "Permanent ID of this node. Default: the ID stored in the data directory, or else the host name with a random suffix.").StringVar(&o.server.Cluster.Node.NodeID)
	app.Flag("cluster.listen-address", "Address to listen on for traffic from other nodes. By default, a node without peers and without a key listens on loopback only.").
		Default("0.0.0.0:9190").IsSetByUser(&o.clusterListenSet).StringVar(&o.server.Cluster.Node.ListenAddress)
	app.Flag("cluster.advertise-address", "Address at which the other nodes reach --cluster.listen-address. Default: derived from the listen address.").StringVar(&o.server.Cluster.Node.AdvertiseAddress)
	o.access.flags(app)
	app.Flag("cluster.peer", "Address of another node. Can be repeated. All addresses that a host name resolves to are tried, and retried periodically.").StringsVar(&o.server.Cluster.Node.Peers)
	app.Flag("cluster.kubernetes", "Discover the other nodes through the Kubernetes API, as the pods of this pod's StatefulSet. The service account needs permission to list pods. Changes the default of --node.id to the pod name and the default of --cluster.bootstrap-expect to 3. Scaling the StatefulSet down removes nodes from the cluster.").
		BoolVar(&o.server.Cluster.Kubernetes)
	app.Flag("cluster.bootstrap-expect", "Number of nodes required to bootstrap a new cluster. Ignored by a node that already belongs to a cluster.").
		Default("1").IsSetByUser(&o.bootstrapExpectSet).IntVar(&o.server.Cluster.Node.BootstrapExpect)
	app.Flag("cluster.election-timeout", "How long the leader may be silent before it is replaced, from 1s to 1m. Use the same value on all nodes. The other timeouts between nodes scale with it. Raise it for distant zones or slow disks, and raise --query.max-staleness to twice its value. A leader whose process has exited is replaced at once.").
		Default(model.Duration(serverDefaults.Cluster.Node.ElectionTimeout).String()).SetValue((*model.Duration)(&o.server.Cluster.Node.ElectionTimeout))
	app.Flag("cluster.island-after", "How long a node without quorum waits before it enters island mode, in which it scrapes and alerts on its own. Low disks on a majority start island mode at once. The minimum is 5s, and 0 disables island mode.").
		Default(model.Duration(serverDefaults.Cluster.IslandAfter).String()).SetValue((*model.Duration)(&o.server.Cluster.IslandAfter))
	app.Flag("cluster.upgrade-undo-window", "How long an upgrade can be undone. The cluster keeps its log format level until all nodes have run the new version for this long, or until \"deucalion confirm-upgrade\". The longest value of any node applies. 0 raises the level as soon as the last node is upgraded.").
		Default("7d").SetValue((*model.Duration)(&o.server.Cluster.Node.UpgradeUndoWindow))
	app.Flag("cluster.digest-interval", "Interval of the consistency check, in which all nodes compare hashes of their data. 0 disables the check.").
		Default(model.Duration(serverDefaults.Cluster.DigestInterval).String()).SetValue((*model.Duration)(&o.server.Cluster.DigestInterval))
	app.Flag("raft.log-store", "Storage backend for the Raft log: wal or boltdb. Cannot be changed for an existing data directory.").
		Default(serverDefaults.Cluster.Node.LogStore).EnumVar(&o.server.Cluster.Node.LogStore, raftlog.WAL, raftlog.BoltDB)
	app.Flag("raft.unshipped-log-size", "Maximum size of the Raft log that a node retains for remote_write endpoints that have fallen behind. Older samples are never sent to them. If the flag is not set, the node retains at least two hours, as far as its disk has the space. Based on powers-of-2, so 1KB is 1024B.").
		Default("1GiB").IsSetByUser(&o.unshippedLogSet).BytesVar(&o.unshippedLogBytes)
	app.Flag("cluster.snapshot-max-rate", "Maximum rate, in bytes per second, at which this node sends Raft snapshots to nodes that are too far behind to catch up from the log. 0 means no limit. Based on powers-of-2, so 1KB is 1024B.").
		Default(units.Base2Bytes(serverDefaults.Cluster.Node.SnapshotMaxRate).String()).BytesVar((*units.Base2Bytes)(&o.server.Cluster.Node.SnapshotMaxRate))
}

// tuningFlags adds hidden flags for tests, which need memtable flushes, snapshots and log
// truncation to happen within seconds. 0 selects the default of the package that receives the
// value.
func (o *options) tuningFlags(app *kingpin.Application) {
	app.Flag("storage.freeze-samples", "Number of samples after which a memtable is frozen and flushed. 0 leaves that to the memory limit.").
		Hidden().Default("0").Int64Var(&o.server.Storage.Options.FreezeSamples)
	app.Flag("raft.snapshot-entries", "Number of log entries after which a Raft snapshot is taken. 0 means 200000.").
		Hidden().Default("0").Int64Var(&o.server.Cluster.Node.SnapshotEntries)
	app.Flag("raft.snapshot-log-bytes", "Size of new log entries after which a Raft snapshot is taken. 0 means 16MB.").
		Hidden().Default("0B").BytesVar((*units.Base2Bytes)(&o.server.Cluster.Node.SnapshotLogBytes))
	app.Flag("raft.trailing-log-bytes", "Size of the log that is retained behind a Raft snapshot. 0 means 64MB, or up to an hour of the log while a member is absent.").
		Hidden().Default("0B").BytesVar((*units.Base2Bytes)(&o.server.Cluster.Node.TrailingLogBytes))
	app.Flag("raft.log-segment-bytes", "Size of a Raft log segment. 0 means 64MB.").
		Hidden().Default("0B").BytesVar(&o.logSegmentBytes)
}

// webHandlerFlags adds the remaining flags of Prometheus's web handler: TLS, routing, consoles and
// optional endpoints.
func (o *options) webHandlerFlags(app *kingpin.Application) {
	app.Flag("web.config.file", "[EXPERIMENTAL] Path to configuration file that can enable TLS or authentication.").
		Default("").StringVar(&o.server.Web.ConfigFile)
	app.Flag("web.roles.file", "Path to a YAML file that assigns the roles read, write, backup, rules and admin to users and client certificates. Requests that it does not allow are denied. Changes are applied without a restart. Must be the same on all nodes.").
		PlaceHolder("<file-path>").IsSetByUser(&o.rolesFileSet).StringVar(&o.server.Web.RolesFile)
	app.Flag("web.roles", "Refuse requests if the cluster has run with roles and --web.roles.file is missing. Set --no-web.roles to turn roles off on purpose.").
		Default("true").BoolVar(&o.roles)
	app.Flag("web.public-health-checks", "Serve /-/healthy, /-/ready and /ready without a password, for load balancers and Kubernetes probes.").
		Default("false").BoolVar(&o.server.Web.API.Access.PublicHealthChecks)
	app.Flag("web.max-notifications-subscribers", "Limits the maximum number of subscribers that can concurrently receive live notifications. If the limit is reached, new subscription requests will be denied until existing connections close.").
		Default(fmt.Sprint(serverDefaults.Web.MaxNotificationSubscribers)).IntVar(&o.server.Web.MaxNotificationSubscribers)
	app.Flag("web.route-prefix", "Prefix for the internal routes of web endpoints. Defaults to path of --web.external-url.").
		PlaceHolder("<path>").StringVar(&o.server.Web.API.Site.RoutePrefix)
	app.Flag("web.user-assets", "Path to static asset directory, available at /user.").
		PlaceHolder("<path>").StringVar(&o.server.Web.API.Pages.UserAssets)
	app.Flag("web.enable-lifecycle", "Enable shutdown and reload via HTTP request.").
		Default("false").BoolVar(&o.server.Web.API.Lifecycle.Enable)
	app.Flag("web.enable-otlp-receiver", "Enable API endpoint accepting OTLP write requests.").
		Default("false").IsSetByUser(&o.otlpSet).BoolVar(&o.server.Web.API.Write.EnableOTLP)
	app.Flag("web.console.templates", "Path to the console template directory, available at /consoles.").
		Default(serverDefaults.Web.API.Pages.ConsoleTemplates).StringVar(&o.server.Web.API.Pages.ConsoleTemplates)
	app.Flag("web.console.libraries", "Path to the console library directory.").
		Default(serverDefaults.Web.API.Pages.ConsoleLibraries).StringVar(&o.server.Web.API.Pages.ConsoleLibraries)
	app.Flag("web.page-title", "Document title of Prometheus instance.").
		Default(serverDefaults.Web.API.Pages.Title).StringVar(&o.server.Web.API.Pages.Title)
	app.Flag("web.search.max-limit", "Hard upper bound on the \"limit\" query parameter accepted by the experimental search API (--enable-feature=search-api). Requests with a higher limit are rejected with HTTP 400. 0 disables the cap.").
		Default(fmt.Sprint(serverDefaults.Web.API.Search.MaxLimit)).IntVar(&o.server.Web.API.Search.MaxLimit)
}

// chosenFeatures returns the features that the flags turn on or off explicitly.
func (o *options) chosenFeatures() (chosen requirement.Set) {
	if o.remoteWriteSet {
		chosen |= requirement.RemoteWrite
	}
	if o.otlpSet {
		chosen |= requirement.OTLP
	}
	if !o.roles {
		chosen |= requirement.Roles
	}
	return chosen
}

// check applies the defaults that depend on other flags, and rejects values that parse but are
// invalid.
func (o *options) check() error {
	o.server.Web.API.Reads.LevelIsDefault = !o.consistencySet
	o.server.Web.Chosen = o.chosenFeatures()
	if !o.bootstrapExpectSet {
		o.server.Cluster.Node.BootstrapExpect = 0 // Package cluster distinguishes its default from an explicit 1.
		if o.server.Cluster.Kubernetes {
			o.server.Cluster.Node.BootstrapExpect = kubernetesBootstrapExpect
		}
	}
	if err := o.checkAddresses(); err != nil {
		return err
	}
	if err := errors.Join(o.ignored.check(), o.checkAccess(), gossip.CheckPeers(o.server.Cluster.Node.Peers)); err != nil {
		return err
	}
	election := o.server.Cluster.Node.ElectionTimeout
	switch after := o.server.Cluster.IslandAfter; {
	case after != 0 && after < trigger.MinAfter:
		return fmt.Errorf("--cluster.island-after must be 0 or at least %s, to leave time for a leader election", trigger.MinAfter)
	case o.bootstrapExpectSet && o.server.Cluster.Node.BootstrapExpect < 1:
		return fmt.Errorf("--cluster.bootstrap-expect must be at least 1, got %d", o.server.Cluster.Node.BootstrapExpect)
	case o.rolesFileSet && o.server.Web.RolesFile == "": // Usually a variable that is not set.
		return errors.New("--web.roles.file must not be empty; to run without roles, leave the flag out")
	case o.rolesFileSet && !o.roles:
		return errors.New("--no-web.roles contradicts --web.roles.file; leave one of them out")
	case o.server.File.Path == "" && o.configSource == "file": // The server would use its default.
		return errors.New("--config.file must not be empty; to use the default, leave the flag out")
	case o.server.Query.MaxConcurrency < 1:
		return fmt.Errorf("--query.max-concurrency must be at least 1, got %d", o.server.Query.MaxConcurrency)
	case o.server.Query.ResultCacheBytes < 0:
		return errors.New("--query.result-cache-size must be between 0 and 7EiB")
	case o.server.Web.MaxConnections < 1:
		return fmt.Errorf("--web.max-connections must be at least 1, got %d", o.server.Web.MaxConnections)
	case o.server.Web.API.RemoteRead.Concurrency < 0:
		return fmt.Errorf("--storage.remote.read-concurrent-limit must not be negative, got %d", o.server.Web.API.RemoteRead.Concurrency)
	case o.server.Web.API.Search.MaxLimit < 0:
		return fmt.Errorf("--web.search.max-limit must be non-negative; got %d (use 0 to disable the cap)", o.server.Web.API.Search.MaxLimit)
	case o.server.Cluster.Node.MinFree < 0:
		return fmt.Errorf("--storage.min-free must not be negative, got %s", units.Base2Bytes(o.server.Cluster.Node.MinFree))
	case o.server.Web.API.Reads.MaxStaleness <= 0:
		return fmt.Errorf("--query.max-staleness must be positive, got %s", model.Duration(o.server.Web.API.Reads.MaxStaleness))
	case election < cluster.MinElectionTimeout || election > cluster.MaxElectionTimeout:
		return fmt.Errorf("--cluster.election-timeout must be between %s and %s, got %s",
			model.Duration(cluster.MinElectionTimeout), model.Duration(cluster.MaxElectionTimeout), model.Duration(election))
	case o.unshippedLogBytes <= 0:
		return fmt.Errorf("--raft.unshipped-log-size must be positive, got %s", o.unshippedLogBytes)
	case o.server.Cluster.Node.SnapshotMaxRate < 0:
		return fmt.Errorf("--cluster.snapshot-max-rate must not be negative, got %s", units.Base2Bytes(o.server.Cluster.Node.SnapshotMaxRate))
	case o.process.memLimitRatio <= 0 || o.process.memLimitRatio > 1:
		return errors.New("--auto-gomemlimit.ratio must be greater than 0 and less than or equal to 1")
	case strings.TrimSpace(o.server.DataDir) == "":
		return fmt.Errorf("--storage.tsdb.path must not be empty")
	}
	return nil
}

// monitoringFlags adds the flags for scraping, rules, alerting and remote write, with Prometheus's
// names and defaults. Two of them write to global variables, because package scrape has no options
// for them.
func (o *options) monitoringFlags(app *kingpin.Application) {
	app.Flag("scrape.shard", "How targets are assigned to nodes: spread (each target is scraped by one of the live nodes) or leader (the leader scrapes all targets; takes effect once all live nodes have it).").
		Default(string(serverDefaults.Scrape.Mode)).EnumVar((*string)(&o.server.Scrape.Mode), "spread", "leader")
	app.Flag("scrape.adjust-timestamps", "Adjust scrape timestamps by up to `scrape.timestamp-tolerance` to align them to the intended schedule.").
		Hidden().Default("true").BoolVar(&scrape.AlignScrapeTimestamps)
	app.Flag("scrape.timestamp-tolerance", "Timestamp tolerance.").
		Hidden().Default("2ms").DurationVar(&scrape.ScrapeTimestampTolerance)
	app.Flag("scrape.discovery-reload-interval", "Interval used by scrape manager to throttle target groups updates.").
		Hidden().Default(fmt.Sprint(serverDefaults.Scrape.DiscoveryInterval)).SetValue(&o.server.Scrape.DiscoveryInterval)
	app.Flag("rules.alert.for-outage-tolerance", "Max time to tolerate prometheus outage for restoring \"for\" state of alert.").
		Default(model.Duration(serverDefaults.Rules.OutageTolerance).String()).SetValue((*model.Duration)(&o.server.Rules.OutageTolerance))
	app.Flag("rules.alert.for-grace-period", "Minimum duration between alert and restored \"for\" state. This is maintained only for alerts with configured \"for\" time greater than grace period.").
		Default(model.Duration(serverDefaults.Rules.ForGracePeriod).String()).SetValue((*model.Duration)(&o.server.Rules.ForGracePeriod))
	app.Flag("rules.alert.resend-delay", "Minimum amount of time to wait before resending an alert to Alertmanager.").
		Default(model.Duration(serverDefaults.Rules.ResendDelay).String()).SetValue((*model.Duration)(&o.server.Rules.ResendDelay))
	app.Flag("rules.max-concurrent-evals", "Global concurrency limit for independent rules that can run concurrently. When set, \"query.max-concurrency\" may need to be adjusted accordingly.").
		Default(fmt.Sprint(serverDefaults.Rules.MaxConcurrentEvals)).Int64Var(&o.server.Rules.MaxConcurrentEvals)
	app.Flag("alertmanager.notification-queue-capacity", "The capacity of the queue for pending Alertmanager notifications.").
		Default(fmt.Sprint(serverDefaults.Rules.QueueCapacity)).IntVar(&o.server.Rules.QueueCapacity)
	app.Flag("alertmanager.notification-batch-size", "The maximum number of notifications per batch to send to the Alertmanager.").
		Default(fmt.Sprint(serverDefaults.Rules.MaxBatchSize)).IntVar(&o.server.Rules.MaxBatchSize)
	app.Flag("alertmanager.drain-notification-queue-on-shutdown", "Send any outstanding Alertmanager notifications when shutting down. If false, any outstanding Alertmanager notifications will be dropped when shutting down.").
		Default(fmt.Sprint(serverDefaults.Rules.Drain)).BoolVar(&o.server.Rules.Drain)
	app.Flag("storage.remote.flush-deadline", "How long to wait flushing sample on shutdown or config reload.").
		Default(model.Duration(serverDefaults.RemoteWrite.FlushDeadline).String()).SetValue((*model.Duration)(&o.server.RemoteWrite.FlushDeadline))
}
