// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"fmt"
	"net/url"
	"time"

	"github.com/prometheus/prometheus/discovery"
	// Registers all service discovery mechanisms of Prometheus. Its build tags select a subset, for
	// example remove_all_sd together with enable_kubernetes_sd.
	_ "github.com/prometheus/prometheus/plugins"

	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/history/migrate"
	"github.com/deucaliondb/deucalion/monitor/remote"
	"github.com/deucaliondb/deucalion/monitor/rules"
	"github.com/deucaliondb/deucalion/monitor/scrape"
	"github.com/deucaliondb/deucalion/server/reload"
)

// migrationWait bounds how long rules wait for the newest samples of a migrated Prometheus data
// directory. The rules need those samples to restore the state of their alerts.
const migrationWait = time.Minute

// monitoring holds the components that scrape targets, evaluate rules and send samples to
// remote-write endpoints. They start separately, because other shutdown steps run between theirs.
type monitoring struct {
	shared
	env        environment
	repl       *replication
	quarantine *quarantine.Quarantine
	sdMetrics  *discovery.SDMetrics // shared by the discovery of targets and of Alertmanagers

	scraper *scrape.Scraper
	ruler   *rules.Ruler
}

func newMonitoring(env environment, sh shared, repl *replication, quarantine *quarantine.Quarantine) (*monitoring, error) {
	sdMetrics, err := discovery.CreateAndRegisterSDMetrics(env.registerer)
	if err != nil {
		return nil, fmt.Errorf("register service discovery metrics: %w", err)
	}
	if err := discovery.RegisterK8sClientMetricsWithPrometheus(env.registerer); err != nil {
		return nil, fmt.Errorf("register Kubernetes client metrics: %w", err)
	}
	return &monitoring{shared: sh, env: env, repl: repl, quarantine: quarantine, sdMetrics: sdMetrics}, nil
}

// startScraper starts the scraper, which has no targets until a configuration is applied to it.
func (m *monitoring) startScraper(o scrape.Options, hooks Hooks) (err error) {
	f, r := m.features, m.repl
	o.Features.ZeroSamples = f.has("created-timestamp-zero-ingestion")
	o.Features.ParseST = f.has("created-timestamp-zero-ingestion") || f.has("st-storage")
	o.Features.SynthesizeST = f.has("st-synthesis")
	o.Features.TypeAndUnitLabels = f.has("type-and-unit-labels")
	o.Features.OpenMetrics2 = f.has("openmetrics2")
	o.Features.Zstd = f.has("zstd-scrape")
	o.SDMetrics, o.FeatureRegistry = m.sdMetrics, m.featureRegistry
	o.Appendable = r.Island
	if hooks.WrapScrapes != nil {
		o.Appendable = hooks.WrapScrapes(r.Island)
	}
	o.Cluster, o.Records, o.Suspects = scrape.ClusterOf(r.Cluster, r.Island.ScraperView()), r.FSM, m.quarantine
	o.Memory, o.StoredLabels = m.env.memory, r.FSM.StoredLabels
	o.MaxStall = maxStall(r.Cluster)
	o.Logger, o.Registerer = m.env.logger, m.env.registerer
	m.scraper, err = scrape.New(o)
	if err != nil {
		return fmt.Errorf("start scraping: %w", err)
	}
	m.scraper.ReplicateMembers(r.Cluster, r.FSM)
	m.scraper.EndRemovedTargets(r.Cluster, r.FSM, m.env.registerer)
	m.scraper.Start()
	m.env.shutdown.DeferBestEffort(scrapeTimeout, m.scraper.Stop, m.env.logger, "Aborted in-flight scrapes during shutdown")
	m.reloader.Add(reload.ScrapeSubscriber(m.scraper.ApplyConfig, o.HTTPClientOptions))
	return nil
}

// startRuler starts the ruler, which evaluates rules and sends alerts while this node is the leader
// or in island mode. It must be called after startScraper.
func (m *monitoring) startRuler(o rules.Options, q *queryPath, migration *migrate.Migrator, externalURL *url.URL) (err error) {
	r := m.repl
	ruling := r.Island.RulerView(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, migrationWait)
		defer cancel()
		migration.AwaitNewest(ctx)
	})
	o.Cluster, o.State, o.Appendable, o.Suspects = ruling, ruling, r.Appender, m.quarantine
	o.LocalSource = r.Island.Source()
	o.Peers, o.Watcher, o.Pushes = rules.PeersOf(r.Cluster), r.FSM, r.FSM
	o.Scraper = m.scraper
	o.Logger, o.Registerer = m.env.logger, m.env.registerer
	o.Source, o.Engine, o.Parser = q.source, q.usage.Engine(q.engine), m.parser
	o.Gaps = q.gaps
	o.LookbackDelta = q.lookback
	o.ConcurrentEvals = m.features.has("concurrent-rule-eval")
	o.SDMetrics, o.Features = m.sdMetrics, m.featureRegistry
	m.ruler, err = rules.New(o)
	if err != nil {
		return fmt.Errorf("start rules: %w", err)
	}
	m.env.shutdown.DeferTimeout(rulesTimeout, func(ctx context.Context) error {
		m.ruler.Stop(ctx)
		return nil
	})
	r.Cluster.Leadership.WhileLeading(m.warnLocalAddresses)
	m.reloader.Add(reload.Subscriber{Name: "rules", Monitors: true, Prepare: func(c, _ *reload.Config) (reload.ApplyFunc, error) {
		return m.ruler.PrepareConfig(c.File, externalURL)
	}})
	return nil
}

// warnLocalAddresses warns about addresses in the configuration file, such as localhost, that refer
// to a different machine on each node. It runs when this node becomes the leader, because the
// nodes and their machines are known by then.
func (m *monitoring) warnLocalAddresses(context.Context, uint64) {
	if _, many := m.repl.Cluster.Roster.Machines(); !many {
		return
	}
	for _, r := range scrape.LocalReceivers(m.reloader.Config().File, m.repl.Cluster.Roster.SharedAddresses()) {
		if r[0] == "alertmanagers" {
			m.env.logger.Info("Sending alerts to the Alertmanager on each node's machine; "+
				"these Alertmanagers must form a cluster to deduplicate their notifications", "address", r[1])
			continue
		}
		m.env.logger.Warn("Address refers to a different machine on each node; use an address that is the same from all nodes",
			"setting", r[0], "address", r[1])
	}
}

// startRemoteWrite sends committed samples to the remote_write endpoints of the configuration file.
// Samples that are written after it has stopped are sent by the next leader, which resumes from the
// recorded log position.
func (m *monitoring) startRemoteWrite(o remote.ShipperOptions) error {
	r := m.repl
	o.Cluster, o.FSM, o.Islands, o.Dir = remote.ClusterOf(r.Cluster), r.FSM, r.Island, m.env.dir
	o.Logger, o.Registerer = m.env.componentLogger("remote"), m.env.registerer
	o.TypeAndUnitLabels = m.features.has("type-and-unit-labels")
	sender, err := remote.NewShipper(o)
	if err != nil {
		return err
	}
	r.Island.OnMerged(sender.Offer)
	m.env.shutdown.DeferBestEffort(remoteWriteTimeout, sender.Stop, m.env.logger,
		"Aborted remote write during shutdown; the next leader sends the remaining samples")
	m.reloader.Add(reload.Subscriber{Name: "remote_storage", Monitors: true, Prepare: func(c, _ *reload.Config) (reload.ApplyFunc, error) {
		return sender.PrepareConfig(c.File)
	}})
	return nil
}
