// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/util/logging"

	"github.com/deucaliondb/deucalion/cluster/suspects"
	"github.com/deucaliondb/deucalion/internal/query/admission"
	"github.com/deucaliondb/deucalion/monitor/remotestore"
)

// openSources makes what queries are answered from: the state, with the remote_read stores of the configuration file, and
// the PromQL engine with Prometheus's settings. Its tracker bounds the concurrency, and logs after a crash which queries
// were running.
func (n *node) openSources() (err error) {
	features, engine := n.opts.features, n.opts.engine
	n.budget = admission.New(admission.Options{
		Patience: engine.Timeout, Series: n.fsm.SeriesCount, Logger: n.logger.With("component", "reads"), Registerer: n.registry,
		Hold: func(ctx context.Context, text string) (func(), error) {
			return n.suspects.Begin(ctx, suspects.Read, text)
		},
	})
	n.onClose(n.budget.Close)
	near, err := n.openHistory(n.island.Source())
	if err != nil {
		return err
	}
	reader := remotestore.NewReader(n.fsm, near, n.logger.With("component", "remote"))
	n.config.add("remote_read", reader.ApplyConfig)
	n.source = n.budget.Charge(reader, admission.Listed)

	engine.Logger = n.logger.With("component", "query engine")
	engine.Reg = n.registry
	engine.ActiveQueryTracker, err = promql.NewActiveQueryTracker(n.opts.dataDir, n.opts.maxConcurrency, engine.Logger)
	if err != nil {
		return err
	}
	engine.NoStepSubqueryIntervalFn = func(int64) int64 {
		return time.Duration(n.config.config().file.GlobalConfig.EvaluationInterval).Milliseconds()
	}
	engine.EnableAtModifier = true
	engine.EnableNegativeOffset = true
	engine.EnablePerStepStats = features.has("promql-per-step-stats")
	engine.EnableDelayedNameRemoval = features.has("promql-delayed-name-removal")
	engine.EnableTypeAndUnitLabels = features.has("type-and-unit-labels")
	engine.UseStartTimestamps = features.has("use-start-timestamps")
	engine.EnableQueryCost = features.has("query-cost")
	engine.FeatureRegistry = n.features
	engine.Parser = n.parser
	n.engine = n.budget.NewEngine(engine, n.opts.maxConcurrency)
	n.onClose(n.engine.Close) // and the tracker with it
	n.config.add("query_engine", func(c *config.Config) error {
		if g := c.GlobalConfig; n.opts.features.has("query-cost") {
			n.engine.SetQueryLimits(g.QueryMaxSeries, g.QueryMaxSamplesRead, time.Duration(g.QueryMaxDuration))
		}
		return setQueryLog(n.engine, c.GlobalConfig.QueryLogFile)
	})
	return nil
}

// setQueryLog makes engine log its queries to a file, or to none.
func setQueryLog(engine *admission.Engine, file string) error {
	if file == "" {
		engine.SetQueryLogger(nil)
		return nil
	}
	l, err := logging.NewJSONFileLogger(file)
	if err != nil {
		return err
	}
	engine.SetQueryLogger(l)
	return nil
}
