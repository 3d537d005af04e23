// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"time"

	"github.com/prometheus/common/route"
	promgate "github.com/prometheus/prometheus/util/gate"

	"github.com/deucaliondb/deucalion/api/admin"
	"github.com/deucaliondb/deucalion/api/encoding"
	"github.com/deucaliondb/deucalion/api/fanout"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/querylists"
	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/api/targets"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/storage/gaps"
	"github.com/deucaliondb/deucalion/storage/querystats"
)

// This file creates the parts of the API, and gives each its dependencies.

func newAPI(cfg Config) *API {
	a := &API{
		cfg:       cfg,
		cluster:   cfg.Cluster,
		site:      &cfg.Site,
		id:        cfg.Cluster.Node.ID(),
		logger:    cfg.Logger,
		startTime: time.Now().UTC(),
		local:     route.New(),
	}
	a.initSharedParts()
	a.guardSources()
	a.initRuleHandlers()
	a.initHandlers()
	a.registerFeatures()
	protocol.ReceiversField.Publish(a.cluster.Reporter, func() []string { return receivers(cfg.Write) })
	a.prometheus = a.newPrometheusAPI()
	a.prometheus.ClearCodecs()
	a.prometheus.InstallCodec(warningCodec{encoding.Codec{}, a.gate.StalenessWarning, cfg.Status.Island})
	return a
}

func (a *API) initSharedParts() {
	cfg := a.cfg
	a.metrics = newMetrics(cfg.Registerer, a.cluster)
	a.scheduler = httpapi.NewScheduler(cfg.Engine)
	a.nodes = fanout.New(a.id, cfg.Cluster.Roster, cfg.Cluster.RPC)
	a.access = &accessControl{
		opts:     cfg.Access,
		adminAPI: cfg.Admin.Enable,
		id:       a.id,
		site:     a.site,
		metrics:  a.metrics,
		logger:   a.logger,
	}
	a.gate = readgate.New(readgate.Config{
		Options:  cfg.Reads,
		FSM:      cfg.FSM,
		Node:     cfg.Cluster.Node,
		Roster:   cfg.Cluster.Roster,
		Requests: cfg.Cluster.Requests,
		Ruler:    cfg.Ruler,
		Island:   cfg.Status.Island,
		LastPod:  cfg.Status.LastPod,
	})
	a.admission = &admission{
		fsm:       cfg.FSM,
		budget:    cfg.Budget,
		queries:   cfg.Queries,
		scheduler: a.scheduler,
		access:    a.access,
		logger:    a.logger,
	}
}

// guardSources makes the storages in a.cfg fail the reads that would hide a gap from a program.
func (a *API) guardSources() {
	c := &a.cfg
	a.withGaps = c.Exact
	c.Source = a.gate.Guard(c.Source)
	c.Exact = a.gate.Guard(c.Gaps.Refuse(gaps.ForPrograms, c.Exact))
	c.Recent = a.gate.Guard(c.Gaps.Refuse(gaps.ForPrograms, c.Recent))
}

func (a *API) initRuleHandlers() {
	cfg := a.cfg
	leader := leaderClient{roster: cfg.Cluster.Roster, leaderless: cfg.Cluster.Requests.Leaderless, rpc: cfg.Cluster.RPC}
	a.ruleLists = &ruleLists{id: a.id, ruler: cfg.Ruler, leader: leader, gate: a.gate, site: a.site}
	a.ruleGroups = &ruleGroups{
		opts:    cfg.RuleGroups,
		id:      a.id,
		fsm:     cfg.FSM,
		leader:  leader,
		gate:    a.gate,
		island:  cfg.Status.Island,
		site:    a.site,
		parsers: promgate.New(maxRuleParsers),
	}
}

func (a *API) initHandlers() {
	cfg := a.cfg
	a.targets = targets.New(targets.Config{
		NodeID:    a.id,
		Scraping:  cfg.Scraping,
		Scraper:   cfg.Scraper,
		Stock:     a.local,
		Parser:    cfg.Parser,
		Nodes:     a.nodes,
		RPC:       cfg.Cluster.RPC,
		Scheduler: a.scheduler,
	})
	recorder := cfg.Queries
	if recorder == nil {
		recorder = querystats.New(a.id)
	}
	a.queryLists = querylists.New(recorder, a.nodes, cfg.Cluster.RPC)
	a.metricUsage = &metricUsage{
		tracker:          cfg.Usage,
		nodes:            a.nodes,
		ruler:            cfg.Ruler,
		parser:           cfg.Parser,
		prometheusConfig: cfg.PrometheusConfig,
	}
	a.pages = &pages{
		opts:           cfg.Pages,
		site:           a.site,
		metrics:        a.metrics,
		fsm:            cfg.FSM,
		engine:         cfg.Usage.Engine(cfg.Engine),
		source:         cfg.Source,
		externalLabels: a.externalLabels,
	}
	a.admin = a.newAdmin()
}

func (a *API) newAdmin() *admin.API {
	cfg := a.cfg
	return admin.New(admin.Config{
		Options: cfg.Admin,
		NodeID:  a.id,
		FSM:     cfg.FSM,
		Cluster: admin.Cluster{
			Requests:           cfg.Cluster.Requests,
			Membership:         cfg.Cluster.Membership,
			RPC:                cfg.Cluster.RPC,
			Ready:              cfg.Cluster.Node.Ready,
			Leader:             cfg.Cluster.Roster.Leader,
			PollMembers:        cfg.Cluster.Reporter.PollMembers,
			TransferLeadership: cfg.Cluster.TransferLeadership,
			ConfirmUpgrade:     cfg.Cluster.ConfirmUpgrade,
		},
		Nodes:          a.nodes,
		Gate:           a.gate,
		Budget:         cfg.Budget,
		Parser:         cfg.Parser,
		Gaps:           cfg.Gaps,
		ExternalLabels: a.externalLabels,
		Retention: admin.Retention{
			Preview: cfg.Retention.Preview,
			Limits:  cfg.Retention.Limits,
			Hidden:  cfg.Retention.Hidden,
			Choice:  cfg.Retention.Choice,
		},
		Backfill: admin.Backfill{
			Source:           cfg.Source,
			Engine:           cfg.Usage.Engine(cfg.Engine),
			Queries:          cfg.Queries,
			Oldest:           cfg.Oldest,
			LookbackDelta:    cfg.LookbackDelta,
			PrometheusConfig: cfg.PrometheusConfig,
			FileGroups:       a.ruleGroups.fileGroups,
		},
		RecentQueries:    a.queryLists.Recent,
		BucketConfigFile: cfg.Status.Flags["objstore.config-file"],
		CORSOrigin:       cfg.Site.CORSOrigin,
		Logger:           cfg.Logger,
	})
}
