// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path"
	"strings"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/relabel"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/cluster/kubernetes"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
	"github.com/deucaliondb/deucalion/server/startup"
)

// webServer is the HTTP server together with the URL under which users reach it.
type webServer struct {
	*web.Server
	externalURL *url.URL
}

// listen binds the HTTP ports, but does not serve them yet.
func listen(env environment, cfg WebConfig, bind web.BindFunc) (*webServer, error) {
	srv, err := web.Listen(bind, cfg.ListenAddresses, cfg.MaxConnections, cfg.ConfigFile, env.logger, env.registerer)
	if err != nil {
		return nil, err
	}
	externalURL, err := computeExternalURL(cfg.ExternalURL, srv.Addr(), srv.TLS())
	if err != nil {
		return nil, fmt.Errorf("parse external URL %q: %w", cfg.ExternalURL, err)
	}
	w := &webServer{Server: srv, externalURL: externalURL}
	if cfg.ConfigFile != "" {
		env.shutdown.Go(w.followFile)
	}
	return w, nil
}

// serveStartup serves HTTP before the components exist.
func (s *Server) serveStartup(env environment) *startup.Handler {
	cfg := &s.cfg.Web
	starting := &api.Starting{Site: cfg.API.Site, Access: s.accessOptions()}
	starting.Site.ExternalURL = s.web.externalURL
	if s.probes != nil {
		starting.PassProbe = s.probes.PassSlowStart
	}
	up := startup.NewHandler(env.progress, starting)
	s.web.Serve(up, cfg.ReadTimeout, s.serveErr)
	// This only matters if the start fails. Otherwise an earlier step has drained the requests.
	env.shutdown.DeferBestEffort(startup.Hold, s.web.Stop, s.logger, "Aborted in-flight HTTP requests after a failed start")
	env.shutdown.Go(func(ctx context.Context) { up.Watch(ctx, s.logger) })
	return up
}

// newHandler returns the handler for the HTTP API and the web UI, which expose all components. pods
// is nil unless the nodes are discovered through Kubernetes.
func (s *Server) newHandler(env environment, pods *kubernetes.Set) (http.Handler, error) {
	cfg, repl := &s.cfg, s.replication
	origin, err := relabel.NewRegexp(cfg.Web.CORSOrigin)
	if err != nil {
		return nil, fmt.Errorf("could not compile CORS regex string %q: %w", cfg.Web.CORSOrigin, err)
	}
	c := cfg.Web.API
	c.FSM, c.Cluster = repl.FSM, api.ClusterOf(repl.Cluster, s.guard.Check)
	c.Scraping, c.Scraper, c.Ruler = s.monitoring.scraper.Pools(), s.monitoring.scraper, s.monitoring.ruler
	c.PrometheusConfig = func() config.Config { return *s.reloader.Config().File }
	c.Features = s.features
	c.Logger, c.Registerer = env.componentLogger("web"), env.registerer
	c.Gatherer = aliasGatherer{cfg.Registry}

	c.Source, c.Budget, c.Engine, c.Parser = s.queries.source, s.queries.budget, s.queries.engine, s.parser
	c.Exact, c.Oldest = s.longTerm.Exact, s.longTerm.oldestStored
	c.Gaps = s.longTerm.Gaps
	c.Recent = repl.Island.Complete(repl.FSM)
	c.LookbackDelta = cfg.Query.Engine.LookbackDelta
	c.Reads.Timeout = cfg.Query.Engine.Timeout
	c.Queries = s.queries.stats
	c.Search.Enable = cfg.Features.has("search-api")
	c.QueryCost = cfg.Features.has("query-cost")
	c.Usage = s.queries.usage

	c.Write.TypeAndUnitLabels = cfg.Features.has("type-and-unit-labels")
	c.Write.ZeroSamples = cfg.Features.has("created-timestamp-zero-ingestion")
	c.Write.ConvertDelta = cfg.Features.has("otlp-deltatocumulative")
	c.Write.NativeDelta = cfg.Features.has("otlp-native-delta-ingestion")
	c.Write.MaxWaiting = web.Share(cfg.Web.MaxConnections)
	c.Write.Hold = func(ctx context.Context, text string) (func(), error) {
		return s.quarantine.Begin(ctx, quarantine.Write, text)
	}

	c.Site.ListenAddress = cfg.Web.ListenAddresses[0]
	c.Site.ExternalURL = s.web.externalURL
	c.Site.CORSOrigin = origin.Regexp

	c.Status.BuildInfo = apiBuildInfo()
	c.Status.Retention = func() string { return s.localLimits(repl).String() }
	c.Retention = s.retentionOptions(repl)
	c.Status.LastReload = s.reloader.LastReload
	c.Status.NoConfiguration = s.reloader.Pushed.Missing
	c.Status.ObserveCheck = s.balancers.ObserveCheck
	c.Status.Notifications = s.notifications
	c.Status.Island, c.Status.Disk = repl.Island.Notice, repl.Cluster.Maintenance.DiskWarning
	readyPath := path.Join("/", cmp.Or(c.Site.RoutePrefix, c.Site.ExternalURL.Path), "-/ready")
	lastPod := s.newLastPod(env, pods, readyPath)
	if pods != nil {
		env.shutdown.Go(lastPod.Run)
		c.Status.LastPod = lastPod.Serving
		c.Status.PassProbe = s.probes.Pass(repl.Cluster, s.guard)
	}

	c.Admin.Imports, c.Admin.Digests, c.Admin.Quarantine = repl.Imports, repl.Digests, s.quarantine
	c.Admin.Stored, c.Admin.Erase = s.longTerm.Stored, repl.Cluster.Maintenance.Erase
	c.Admin.PushedConfig = s.reloader.Pushed.Service()
	c.Admin.Backups = startBackupSchedule(env, repl, cfg.BackupInterval, cfg.BackupSelfContained)
	c.Admin.ChangesFull = func() bool {
		return (s.longTerm.hasBucket() || repl.FSM.Settings().Bucket) && repl.FSM.ChangesFull()
	}
	if s.longTerm.Admin != nil { // A nil pointer would make the interface non-nil.
		c.Admin.Bucket = s.longTerm.Admin
	}
	c.RuleGroups.Store = rulestore.New(repl.Cluster.Requests, repl.FSM, s.monitoring.ruler.ValidateStored)
	c.RuleGroups.Store.Logger = s.logger
	c.RuleGroups.Files = s.monitoring.ruler.FileGroups
	c.Access = s.accessOptions()
	c.Lifecycle.Reload = s.reloader.Reload
	c.Lifecycle.Quit = func() { close(s.quit) }
	return api.New(c)
}

// startRoles publishes the hash of the roles, and follows changes of their file until shutdown.
func (s *Server) startRoles(env environment) {
	if s.cfg.Web.RolesFile != "" {
		roles := s.reloader.Roles
		protocol.RolesHashField.Publish(s.replication.Cluster.Reporter, func() string { return roles.Policy().Hash() })
		env.shutdown.Go(roles.Watch)
	}
}

func (s *Server) accessOptions() api.AccessOptions {
	o := s.cfg.Web.API.Access
	if s.cfg.Web.RolesFile != "" {
		o.Policy = s.reloader.Roles.Policy
	}
	return o
}

// computeExternalURL returns the URL under which clients reach the node. Its path is empty or
// absolute, and has no trailing slash, so that routes can be appended to it.
func computeExternalURL(configured string, addr net.Addr, tls bool) (*url.URL, error) {
	if configured == "" {
		return listenerURL(addr, tls)
	}
	// Quotes that no shell has removed would silently become part of the path.
	if strings.Trim(configured, `"'`) != configured {
		return nil, errors.New("URL must not begin or end with quotes")
	}
	u, err := url.Parse(configured)
	if err != nil {
		return nil, err
	}
	u.Path = strings.TrimRight("/"+strings.TrimPrefix(u.Path, "/"), "/")
	return u, nil
}

// listenerURL returns the URL of the port of addr under this machine's host name.
func listenerURL(addr net.Addr, tls bool) (*url.URL, error) {
	host, hostErr := os.Hostname()
	_, port, portErr := net.SplitHostPort(addr.String())
	if err := errors.Join(hostErr, portErr); err != nil {
		return nil, err
	}
	u := &url.URL{Scheme: "http", Host: net.JoinHostPort(host, port)}
	if tls {
		u.Scheme = "https"
	}
	return u, nil
}
