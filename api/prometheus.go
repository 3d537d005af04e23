// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"

	"github.com/prometheus/prometheus/util/features"
	v1 "github.com/prometheus/prometheus/web/api/v1"
)

const appName = "Deucalion Server"

// newPrometheusAPI connects Prometheus's handlers to the storage. It disables the handlers that
// write, because this package implements the write and admin endpoints itself.
func (a *API) newPrometheusAPI() *v1.API {
	cfg := a.cfg
	return v1.NewAPI(
		cfg.Usage.Engine(cfg.Engine), searchable{cfg.Source},
		nil, // appendable: Prometheus's receivers are disabled
		cfg.FSM,
		func(context.Context) v1.ScrapePoolsRetriever { return cfg.Scraping },
		func(ctx context.Context) v1.TargetRetriever { return a.targetsFor(ctx) },
		func(ctx context.Context) v1.AlertmanagerRetriever { return rulesFor(ctx) },
		cfg.PrometheusConfig,
		cfg.Status.Flags,
		v1.GlobalURLOptions{ListenAddress: cfg.Site.ListenAddress, Host: cfg.Site.ExternalURL.Host, Scheme: cfg.Site.ExternalURL.Scheme},
		a.gate.WhenReady,
		adminStats{fsm: a.cfg.FSM},
		"",    // snapshot directory: the state machine creates snapshots
		false, // admin API: implemented by this package
		cfg.Search.Enable, cfg.Search.MaxLimit,
		cfg.Logger,
		func(ctx context.Context) v1.RulesRetriever { return rulesFor(ctx) },
		0, 0, 0, // remote read limits: Prometheus's route is overridden
		false, // agent mode
		cfg.Site.CORSOrigin,
		a.runtimeInfo,
		cfg.Status.BuildInfo,
		cfg.Status.Notifications.Get, cfg.Status.Notifications.Sub,
		cfg.Gatherer,
		nil,        // registerer: used only by handlers that are overridden
		nil,        // stats renderer: default
		false, nil, // remote write
		false, false, false, // OTLP: implemented by package remotewrite
		cfg.LookbackDelta,
		false, false,
		nil, // error codes: default
		cfg.Features,
		v1.OpenAPIOptions{
			IncludePaths:   cfg.Site.Documented,
			ExternalURL:    cfg.Site.ExternalURL.String(),
			Version:        cfg.Status.BuildInfo.Version,
			MaxSearchLimit: cfg.Search.MaxLimit,
		},
		cfg.Parser,
		cfg.QueryCost, cfg.Reads.Timeout,
	)
}

// registerFeatures populates /api/v1/features as Prometheus's web handler does.
func (a *API) registerFeatures() {
	r := a.cfg.Features
	r.Set(features.API, "admin", a.cfg.Admin.Enable)
	r.Set(features.API, "remote_write_receiver", a.cfg.Write.EnableRemoteWrite)
	for _, name := range []string{
		"label_values_match", "query_warnings", "query_stats", "time_range_series", "time_range_labels",
		"exclude_alerts", "openapi_3.1", "openapi_3.2",
	} {
		r.Enable(features.API, name)
	}
	for _, algorithm := range v1.FuzzAlgorithms() {
		r.Enable(features.API, "search_fuzz_alg_"+algorithm)
	}
	r.Set(features.API, "lifecycle", a.cfg.Lifecycle.Enable)
	r.Set(features.API, "otlp_write_receiver", a.cfg.Write.EnableOTLP)
	r.Set(features.API, "query_cost", a.cfg.QueryCost)
	r.Set(features.API, "search", a.cfg.Search.Enable)
	r.Set(features.OTLPReceiver, "delta_conversion", a.cfg.Write.ConvertDelta)
	r.Set(features.OTLPReceiver, "native_delta_ingestion", a.cfg.Write.NativeDelta)
}
