// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/features"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/server/balancer"
	"github.com/deucaliondb/deucalion/server/probe"
	"github.com/deucaliondb/deucalion/server/reload"
	"github.com/deucaliondb/deucalion/server/shutdown"
)

// start creates and starts the components. Each step registers its cleanup with env.shutdown, so
// the shutdown order is this function read from bottom to top. Components that subscribe to the
// reloader receive a new configuration in the order in which they appear here.
func (s *Server) start() (err error) {
	cfg := &s.cfg
	starting, tracker := progress.Track(context.Background())
	env := environment{
		dir: cfg.DataDir, logger: s.logger, registerer: cfg.Registry, memory: memory.New(),
		progress: tracker, shutdown: &s.shutdown, diskSpace: cfg.Cluster.Node.Hooks.Room,
	}
	env.shutdown.Defer(env.memory.Close)
	env.memory.Register(env.registerer)

	// Local state.
	if err := lockDataDir(env); err != nil {
		return err
	}
	releaseBallast(env)
	s.activity = openActivity(env)
	pods, err := setUpKubernetes(env, &cfg.Cluster)
	if err != nil {
		return err
	}
	// HTTP comes before all work that grows with the data, so that probes and users see the progress.
	// And a wrong flag must not make the node join the cluster and leave again.
	if s.web, err = listen(env, cfg.Web, cfg.Hooks.Listen); err != nil {
		return err
	}
	s.probes = probe.NewOverride(pods, s.web.Addr().String(), cfg.Cluster.Node.ListenAddress)
	front := s.serveStartup(env)
	if err := s.checkRebuild(env); err != nil {
		return err
	}
	state, err := openState(env, cfg, s.reloader)
	if err != nil {
		return err
	}
	// A reload can block on any component below, and only returns when that component stops. So the
	// shutdown waits for a reload after stopping those components, and before closing the state.
	env.shutdown.DeferTimeout(reload.WaitTimeout, s.reloader.Wait)

	// Replication.
	defer progress.Begin(starting, "Opening the Raft log and joining the cluster", 0, progress.Percent).End()
	if s.replication, err = s.startReplication(env, state); err != nil {
		return err
	}
	s.reloader.SetCluster(s.replication.Cluster)
	s.startRoles(env)
	if s.files != nil {
		protocol.NodeFilesField.Publish(s.replication.Cluster.Reporter, s.files.Status)
	}
	s.quarantine = startQuarantine(env, s.replication.Cluster, s.activity)

	// Query path.
	budget := newReadBudget(env, cfg.Query, s.quarantine)
	if s.longTerm, err = openLongTerm(env, cfg, s.replication, s.reloader); err != nil {
		return err
	}
	if s.queries, err = newQueryPath(env, s.shared(), cfg.Query, s.replication.Cluster.ID(), budget, state.FSM, s.longTerm); err != nil {
		return err
	}
	s.queries.usage = startUsage(env, s.replication)
	// In-flight requests are drained while the node is still a member of the cluster.
	env.shutdown.DeferBestEffort(drainTimeout, s.web.Stop, s.logger, "Aborted in-flight HTTP requests during shutdown")

	// Scraping and rules. Tracing comes first, because a new tracing configuration replaces the
	// tracer provider that they use.
	if s.monitoring, err = newMonitoring(env, s.shared(), s.replication, s.quarantine); err != nil {
		return err
	}
	startTracing(env, s.reloader)
	if err := s.monitoring.startScraper(cfg.Scrape, cfg.Hooks); err != nil {
		return err
	}
	// A stopping node serves until the load balancers have noticed. Meanwhile it scrapes only the local
	// targets of its machine, and is no longer the leader, so a supervisor may kill it without harm.
	var stoppedAt time.Time
	env.shutdown.DeferTimeout(balancer.MaxWait, func(ctx context.Context) error {
		n := s.replication.Cluster
		node := balancer.Node{ID: n.ID(), IsLeader: n.Roster.IsLeader, Ready: n.Ready, PollMembers: n.Reporter.PollMembers}
		s.balancers.Wait(ctx, node, stoppedAt, s.logger)
		return nil
	})
	// Leadership is transferred after the ruler has flushed its results and alerts, and before HTTP
	// is drained, so that rule evaluation resumes on another node right away.
	s.replication.deferLeadershipTransfer(env)
	migration := startMigration(env, s.replication)
	if err := s.monitoring.startRuler(cfg.Rules, s.queries, migration, s.web.externalURL); err != nil {
		return err
	}
	s.replication.enableIsland(env)

	if err := s.longTerm.startUploads(env); err != nil {
		return fmt.Errorf("--objstore.config-file=%s: %w", cfg.LongTerm.ConfigFile, err)
	}
	s.handler, err = s.newHandler(env, pods)
	if err != nil {
		return err
	}
	// Remote write stops before the ruler does. It may wait for a slow endpoint, and no node would
	// evaluate rules during that wait if the ruler had already stopped.
	if err := s.monitoring.startRemoteWrite(cfg.RemoteWrite); err != nil {
		return err
	}

	// All components exist now, so apply the configuration file and start serving.
	if cfg.ApplyRuntime != nil {
		s.reloader.Add(reload.RuntimeSubscriber(cfg.ApplyRuntime))
	}
	if err := s.reloader.Pushed.ApplyInitial(); err != nil {
		return err
	}
	keepBallast(env)
	s.activity.watchStartup(env, s.replication.Cluster, func() { s.notifications.DeleteNotification(startingNotification) })
	env.shutdown.DeferFunc(s.reloader.StartWatching(s.reloadRequests))
	env.shutdown.DeferFunc(s.reloader.Pushed.StartFollowing(replaceableNotification(s.notifications)))
	front.Finish(s.balancers.ObserveRequests(s.handler))
	s.logger.Info("Serving the HTTP API")
	env.shutdown.Go(func(ctx context.Context) { closeIdleWhenUnready(ctx, s.replication.Cluster.Ready, s.web.CloseIdle) })
	s.restartGate.Started()
	env.shutdown.Go(func(ctx context.Context) {
		logReadiness(ctx, s.restartable(s.replication.Cluster), s.logger)
	})
	// The shutdown begins by failing the readiness check, so that clients turn to other nodes.
	env.shutdown.DeferFunc(func() {
		s.replication.Cluster.StopServing()
		stoppedAt = time.Now()
	})
	// Before that, a deleted pod keeps working for as long as the quorum needs it.
	if c := s.replication.Cluster; pods != nil {
		t := shutdown.Termination{
			Pod: pods.Pod(), ID: c.ID(), Pods: pods.Pods, Replicas: pods.Replicas,
			Members: c.Reporter.PollMembers, Remove: c.Membership.SuspendPeer, Logger: s.logger,
		}
		env.shutdown.DeferFunc(t.Wait)
	}
	return nil
}

// checkRebuild needs the cluster key, and must precede openState. See cluster.CheckRebuild.
func (s *Server) checkRebuild(env environment) error {
	c := s.cfg.Cluster.Node
	c.Dir, c.Logger, c.OnFatal = env.dir, env.componentLogger("cluster"), s.reportFatal
	return cluster.CheckRebuild(c)
}

// shared holds the dependencies that the query path and monitoring have in common.
type shared struct {
	features        Features
	featureRegistry features.Collector
	parser          parser.Parser
	reloader        *reload.Reloader
}

func (s *Server) shared() shared {
	return shared{features: s.cfg.Features, featureRegistry: s.features, parser: s.parser, reloader: s.reloader}
}
