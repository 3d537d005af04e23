// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"fmt"
	"net/url"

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

// monitoring holds the components that scrape targets, evaluate rules and send samples to
// remote-write endpoints. They start separately, because other shutdown steps run between theirs.
type monitoring struct {
	shared
	env        Env
	repl       *Replication
	quarantine *quarantine.Quarantine
	sdMetrics  *discovery.SDMetrics // shared by the discovery of targets and of Alertmanagers

	scraper *scrape.Scraper
	ruler   *rules.Ruler
}

func newMonitoring(env Env, sh shared, repl *Replication, quarantine *quarantine.Quarantine) (*monitoring, error) {
	sdMetrics, err := discovery.CreateAndRegisterSDMetrics(env.Registerer)
	if err != nil {
		return nil, fmt.Errorf("register service discovery metrics: %w", err)
	}
	if err := discovery.RegisterK8sClientMetricsWithPrometheus(env.Registerer); err != nil {
		return nil, fmt.Errorf("register Kubernetes client metrics: %w", err)
	}
	return &monitoring{shared: sh, env: env, repl: repl, quarantine: quarantine, sdMetrics: sdMetrics}, nil
}

func (m *monitoring) startScraper(o scrape.Options) (err error) {
	f := m.features
	o.Scrape.EnableStartTimestampZeroIngestion = f.has("created-timestamp-zero-ingestion")
	o.Scrape.ParseST = f.has("created-timestamp-zero-ingestion") || f.has("st-storage")
	o.Scrape.SynthesizeST = f.has("st-synthesis")
	o.Scrape.EnableTypeAndUnitLabels = f.has("type-and-unit-labels")
	o.Scrape.EnableOpenMetrics2 = f.has("openmetrics2")
	o.Scrape.EnableZstdScrape = f.has("zstd-scrape")
	o.SDMetrics, o.Features = m.sdMetrics, m.featureRegistry
	if m.scraper, err = StartScraper(m.env, m.repl, m.quarantine, o); err != nil {
		return err
	}
	m.reloader.Add(reload.ScrapeSubscriber(m.scraper.ApplyConfig, o.Scrape.HTTPClientOptions))
	return nil
}

func (m *monitoring) startRuler(o rules.Options, q *queryPath, migration *migrate.Migrator, externalURL *url.URL) (err error) {
	o.Source, o.Engine, o.Parser = q.source, q.usage.Engine(q.engine), m.parser
	o.Gaps = q.gaps
	o.LookbackDelta = q.lookback
	o.ConcurrentEvals = m.features.has("concurrent-rule-eval")
	o.SDMetrics, o.Features = m.sdMetrics, m.featureRegistry
	if m.ruler, err = StartRuler(m.env, m.repl, m.quarantine, migration, o); err != nil {
		return err
	}
	m.repl.Cluster.Leadership.WhileLeading(m.warnLocalAddresses)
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
			m.env.Logger.Info("Sending alerts to the Alertmanager on each node's machine; "+
				"these Alertmanagers must form a cluster to deduplicate their notifications", "address", r[1])
			continue
		}
		m.env.Logger.Warn("Address refers to a different machine on each node; use an address that is the same from all nodes",
			"setting", r[0], "address", r[1])
	}
}

// startRemoteWrite sends committed samples to the remote_write endpoints of the configuration file.
func (m *monitoring) startRemoteWrite(o remote.ShipperOptions) error {
	o.TypeAndUnitLabels = m.features.has("type-and-unit-labels")
	sender, err := StartRemoteWrite(m.env, m.repl, o)
	if err != nil {
		return err
	}
	m.reloader.Add(reload.Subscriber{Name: "remote_storage", Monitors: true, Prepare: func(c, _ *reload.Config) (reload.ApplyFunc, error) {
		return sender.PrepareConfig(c.File)
	}})
	return nil
}
