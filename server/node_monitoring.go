// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"fmt"
	"time"

	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/history/migrate"
	"github.com/deucaliondb/deucalion/monitor/remote"
	"github.com/deucaliondb/deucalion/monitor/rules"
	"github.com/deucaliondb/deucalion/monitor/scrape"
)

// migrationWait bounds how long rules wait for the newest samples of a migrated Prometheus data
// directory. The rules need those samples to restore the state of their alerts.
const migrationWait = time.Minute

// StartScraper starts the scraper, which has no targets until a configuration is applied to it. It
// sets the fields of o that refer to other components. Tests may preset o.Appendable.
func StartScraper(env Env, r *Replication, quarantine *quarantine.Quarantine, o scrape.Options) (*scrape.Scraper, error) {
	if o.Appendable == nil {
		o.Appendable = r.Island
	}
	o.Cluster, o.Records, o.Suspects = scrape.ClusterOf(r.Cluster, r.Island.ScraperView()), r.FSM, quarantine
	o.Memory, o.StoredLabels = env.Memory, r.FSM.StoredLabels
	o.MaxStall = maxStall(r.Cluster)
	o.Logger, o.Registerer = env.Logger, env.Registerer
	s, err := scrape.New(o)
	if err != nil {
		return nil, fmt.Errorf("start scraping: %w", err)
	}
	s.ReplicateMembers(r.Cluster, r.FSM)
	s.EndRemovedTargets(r.Cluster, r.FSM, env.Registerer)
	s.Start()
	r.scraper = s
	env.Shutdown.DeferBestEffort(scrapeTimeout, s.Stop, env.Logger, "Aborted in-flight scrapes during shutdown")
	return s, nil
}

// StartRuler starts the ruler, which evaluates rules and sends alerts while this node is the leader
// or in island mode. The caller sets the query engine and its source in o, and StartRuler sets the
// fields that refer to the other components.
func StartRuler(env Env, r *Replication, quarantine *quarantine.Quarantine, migration *migrate.Migrator, o rules.Options) (*rules.Ruler, error) {
	ruling := r.Island.RulerView(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, migrationWait)
		defer cancel()
		migration.AwaitNewest(ctx)
	})
	o.Cluster, o.State, o.Appendable, o.Suspects = ruling, ruling, r.Appender, quarantine
	o.LocalSource = r.Island.Source()
	o.Peers, o.Watcher, o.Logger, o.Registerer = rules.PeersOf(r.Cluster), r.FSM, env.Logger, env.Registerer
	o.Scraper = r.scraper
	o.Pushes = r.FSM
	rules, err := rules.New(o)
	if err != nil {
		return nil, fmt.Errorf("start rules: %w", err)
	}
	env.Shutdown.DeferTimeout(rulesTimeout, func(ctx context.Context) error {
		rules.Stop(ctx)
		return nil
	})
	return rules, nil
}

// StartRemoteWrite starts sending committed samples to remote-write endpoints, once a configuration
// is applied. It sets the fields of o that refer to other components. Samples that are written
// after it has stopped are sent by the next leader, which resumes from the recorded log position.
func StartRemoteWrite(env Env, r *Replication, o remote.ShipperOptions) (*remote.Shipper, error) {
	o.Cluster, o.FSM, o.Islands, o.Dir = remote.ClusterOf(r.Cluster), r.FSM, r.Island, env.Dir
	o.Logger, o.Registerer = env.ComponentLogger("remote"), env.Registerer
	s, err := remote.NewShipper(o)
	if err != nil {
		return nil, err
	}
	r.Island.OnMerged(s.Offer)
	env.Shutdown.DeferBestEffort(remoteWriteTimeout, s.Stop, env.Logger,
		"Aborted remote write during shutdown; the next leader sends the remaining samples")
	return s, nil
}
