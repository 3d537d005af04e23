// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"path/filepath"

	promconfig "github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/features"
	"github.com/prometheus/prometheus/util/notifications"

	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
	"github.com/deucaliondb/deucalion/cluster/maintenance"
	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/cluster/requirement"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/server/balancer"
	"github.com/deucaliondb/deucalion/server/probe"
	"github.com/deucaliondb/deucalion/server/reload"
	"github.com/deucaliondb/deucalion/server/shutdown"
)

// Server is one node of a Deucalion cluster. It cannot be restarted after Stop.
type Server struct {
	cfg           Config
	logger        *slog.Logger
	parser        parser.Parser
	features      features.Collector           // served at /api/v1/features
	notifications *notifications.Notifications // served at /api/v1/notifications
	reloader      *reload.Reloader
	files         *nodefiles.Reporter // nil unless the node has an argument file

	// The components, in the order in which start creates them.
	activity    *activity
	web         *webServer
	probes      *probe.Override // nil unless the nodes are discovered through Kubernetes
	guard       *requirement.Guard
	restartGate *maintenance.RestartGate
	replication *replication
	quarantine  *quarantine.Quarantine
	longTerm    *LongTerm
	queries     *queryPath
	monitoring  *monitoring
	handler     http.Handler
	shutdown    shutdown.Stack
	balancers   balancer.Watch

	reloadRequests chan struct{} // see Reload
	quit           chan struct{} // closed by a request to /-/quit
	serveErr       chan error    // receives the error if the HTTP server fails
	fatal          chan error    // receives the error if the process must exit immediately
	failed         bool          // whether Wait has returned a fatal error
}

// New applies the defaults that [Config] describes, and loads and validates the configuration file.
// It writes no file and opens no port.
func New(cfg Config) (*Server, error) {
	cfg = cfg.withDefaults()
	cfg.File.AutoReload = cfg.File.AutoReload || cfg.Features.has("auto-reload-config")
	if cfg.Registry == nil {
		cfg.Registry = newProcessRegistry()
	}
	cfg.Logger = redact.Logger(cmp.Or(cfg.Logger, slog.Default()))
	if cfg.Cluster.Node.Credentials != nil || cfg.Cluster.KeySecret != "" { // Other nodes can join.
		cfg.Features = cfg.Features.forCluster(cfg.Logger)
	}
	s := &Server{
		cfg: cfg, logger: cfg.Logger, parser: cfg.Features.parser(),
		features:       featureRegistry(cfg.Features, cfg.File.AutoReload),
		reloadRequests: make(chan struct{}, 1),
		quit:           make(chan struct{}),
		serveErr:       make(chan error, 1),
		fatal:          make(chan error, 1),
	}
	s.notifications = notifications.NewNotifications(cfg.Web.MaxNotificationSubscribers, cfg.Registry)
	var err error
	if s.reloader, err = reload.New(cfg.ReloadOptions(), s.notifications, cfg.Registry); err != nil {
		return nil, err
	}
	if cfg.Web.ConfigFile != "" { // "deucalion init" puts it beside the other files.
		s.files = nodefiles.NewReporter(filepath.Dir(cfg.Web.ConfigFile))
	}
	cfg.Registry.MustRegister(s.files)
	registerProgramMetrics(cfg.Registry)
	return s, nil
}

// RuntimeConfig returns the runtime section of the current configuration file. Its LogLevel is
// empty if the file does not set one. Safe for concurrent use.
func (s *Server) RuntimeConfig() promconfig.RuntimeConfig {
	return s.reloader.Config().Runtime()
}

// Start starts all components and returns once the API is being served. Until then, /-/healthy
// succeeds and the other routes report the progress. The node may still be catching up with the
// cluster afterwards, which /-/ready reports. If Start fails, it stops the components that it has
// started, and Stop must not be called.
func (s *Server) Start() error {
	s.notifications.AddNotification(startingNotification)
	if err := s.start(); err != nil {
		return errors.Join(durable.WithAdvice(err, s.cfg.DataDir), s.shutdown.Run(context.Background()))
	}
	return nil
}

// Reload requests a reload of the configuration file, as SIGHUP does in Prometheus, and returns
// without waiting for it. The result is logged and exported as a metric. A request made during
// Start is handled once Start is done. Safe for concurrent use.
func (s *Server) Reload() {
	select {
	case s.reloadRequests <- struct{}{}:
	default: // A reload is already pending.
	}
}

// Wait blocks until the server should be stopped. It returns nil if ctx is canceled or a client has
// requested /-/quit, and an error if the server has failed. Call Stop after Wait has returned.
//
// An error that wraps fsm.ErrDiverged means that the local state has diverged from the Raft log of
// the cluster. A new process recovers from that without an operator.
func (s *Server) Wait(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-s.quit:
		s.logger.Info("Received termination request via web service, stopping gracefully")
		return nil
	case err := <-s.serveErr:
		return fmt.Errorf("serve HTTP: %w", err)
	case err := <-s.fatal:
		s.failed = true
		if errors.Is(err, fsm.ErrDiverged) {
			// The in-flight work did not cause this exit, so it must not be quarantined.
			_ = errors.Join(s.quarantine.Stop(), s.activity.close())
		}
		return fmt.Errorf("fatal error: %w", err)
	}
}

// Stop shuts the server down gracefully, which takes at most about 90 seconds. It must be called
// only once. A node of a cluster keeps serving until the load balancers that check /-/ready have
// stopped sending. In a deleted Kubernetes pod, Stop first waits until the quorum no longer needs
// the node, as far as the grace period allows.
//
// After a fatal error, such as a failed disk, Stop returns immediately and the caller must exit the
// process. Nothing is flushed and leadership is not transferred, because the disk or the state
// cannot be trusted, and because the cluster cannot elect a new leader while a broken one still
// sends heartbeats.
func (s *Server) Stop() error {
	if s.failed {
		return nil
	}
	s.notifications.AddNotification(shuttingDownNotification)
	stopped := make(chan error, 1)
	go func() { stopped <- s.shutdown.Run(context.Background()) }()
	select {
	case err := <-stopped:
		return err
	case err := <-s.fatal:
		return fmt.Errorf("while stopping: %w", err)
	}
}

// reportFatal passes err to Wait or Stop. It never blocks, because the caller may hold locks that
// the shutdown needs.
func (s *Server) reportFatal(err error) {
	select {
	case s.fatal <- err:
	default: // Only the first error is kept.
	}
}
