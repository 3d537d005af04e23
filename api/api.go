// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/route"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/features"
	promgate "github.com/prometheus/prometheus/util/gate"
	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/query/admission"
)

// Cluster is what this package needs of *cluster.Node, which says more of it. Contexts bound every wait.
type Cluster interface {
	fsm.Proposer
	// ID is this node's id.
	ID() string
	// Ready is nil while this node should be sent requests.
	Ready() error
	// Staleness bounds how far this node's state may be behind the leader's.
	Staleness() time.Duration
	// ReadIndex returns a log index that covers every entry acknowledged before the call.
	ReadIndex(ctx context.Context) (uint64, error)
	// Newest bounds the timestamps that clients may send: up to sure they are taken, after never refused for good, and
	// in between the clocks of the cluster disagree.
	Newest() (sure, never time.Time)

	// Leader is the id of the leader, if there is one that this node knows of.
	Leader() (id string, ok bool)
	// Members are the live nodes by id.
	Members() []cluster.Member
	// Nodes asks all members how they are; those that do not answer are listed as unreachable.
	Nodes(ctx context.Context) []peers.Status
	// AwaitAll returns when all live members have applied index and done the task ("": none). It names those that are
	// dead.
	AwaitAll(ctx context.Context, index uint64, task string) (away []string, err error)
	// TransferLeadership moves the leadership to a node, "" being the best.
	TransferLeadership(ctx context.Context, id string) error
	// RemovePeer takes a node out of the cluster.
	RemovePeer(ctx context.Context, id string) (*cluster.Removal, error)
	// HandlePeers lets h answer what other nodes ask with AskPeer, for the paths of a pattern of http.ServeMux.
	HandlePeers(pattern string, h http.Handler)
	// AskPeer sends a request to the handler of a node, which may be this one. The caller closes the answer's body.
	AskPeer(ctx context.Context, id, method, uri string, header http.Header, body io.Reader) (*http.Response, error)
}

// Config is what an API needs. All fields must be given unless they say otherwise.
type Config struct {
	FSM     *fsm.FSM
	Cluster Cluster
	// Source is what Prometheus's handlers query: the state, and perhaps remote_read stores.
	Source storage.SampleAndChunkQueryable
	// Exact has every sample as it is stored, for other servers.
	Exact storage.SampleAndChunkQueryable
	// Oldest is the lowest timestamp that a query may find, in milliseconds.
	Oldest func() int64
	// Budget is the memory for all reads. Source and Engine keep to it.
	Budget *admission.Budget
	// Engine runs queries; Parser is the one that it was made with.
	Engine promql.QueryEngine
	Parser parser.Parser
	// LookbackDelta is how old a sample may be that /federate shows, and how often OTLP's target_info is repeated.
	LookbackDelta time.Duration
	// Scraping is what this node scrapes.
	Scraping *scrape.Manager
	Ruler    Ruler
	// PrometheusConfig is the configuration in force.
	PrometheusConfig func() config.Config
	// Features is shown by /api/v1/features; New adds what the API has.
	Features features.Collector

	Site       SiteOptions
	Pages      PageOptions
	Status     StatusOptions
	Reads      ReadOptions
	RemoteRead RemoteReadLimits
	Search     SearchOptions
	// QueryCost lets clients ask what a query would cost, and set limits of their own. An experiment of Prometheus.
	QueryCost bool
	Write     remotewrite.Options
	Admin     AdminOptions
	Lifecycle LifecycleOptions

	Logger     *slog.Logger
	Registerer prometheus.Registerer
	// Gatherer has all metrics of the process. /api/v1/status/tsdb shows its prometheus_tsdb_head_chunks.
	Gatherer prometheus.Gatherer
}

// API is what the handlers have in common. Its methods are goroutine-safe.
type API struct {
	cfg        Config
	id         string // of this node
	logger     *slog.Logger
	birth      time.Time
	caughtUp   atomic.Bool    // once
	exports    *promgate.Gate // bounds the blocks that are written at once, each of which takes room on the disk
	metrics    *metrics
	prometheus *v1.API
}

// New returns the handler of all HTTP requests, those of gRPC too if the connection speaks HTTP/2. It registers metrics, and
// answers the requests of other nodes from then on. It starts no goroutines, but see remotewrite.Handler.OTLP.
func New(cfg Config) (http.Handler, error) {
	a := &API{
		cfg:     cfg,
		id:      cfg.Cluster.ID(),
		logger:  cfg.Logger,
		birth:   time.Now().UTC(),
		exports: promgate.New(exportsAtOnce),
		metrics: newMetrics(cfg.Registerer, cfg.Cluster),
	}
	a.registerFeatures()
	a.prometheus = a.newPrometheusAPI()
	a.prometheus.ClearCodecs()
	a.prometheus.InstallCodec(sparingCodec{})
	routes, err := a.routes()
	if err != nil {
		return nil, err
	}
	local := route.New()
	a.prometheus.Register(local)
	cfg.Cluster.HandlePeers("/api/v1/", a.recoverPanics(shared{a}.forPeers(local)))
	return a.recoverPanics(a.traced(a.refuseOtherSites(a.forms(a.withGRPC(a.newGRPC(), routes))))), nil
}
