// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/logging"

	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/deny"
	"github.com/deucaliondb/deucalion/monitor/remote"
	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/query/usage"
	"github.com/deucaliondb/deucalion/server/configcheck"
	"github.com/deucaliondb/deucalion/server/reload"
	"github.com/deucaliondb/deucalion/storage/gaps"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// queryPath serves the reads of the HTTP API and of rules.
type queryPath struct {
	budget *readbudget.Budget
	// source merges the local samples, long-term storage and the remote_read endpoints.
	source promstorage.SampleAndChunkQueryable
	// gaps lists the time ranges in which source is incomplete.
	gaps     *gaps.List
	engine   *query.Engine
	lookback time.Duration // The lookback delta of engine.
	stats    *querystats.Recorder
	usage    *usage.Tracker
}

// unrecorded is set by the linker for the baseline of "make bench-recording", which records neither
// the costs of queries nor the usage of metrics.
var unrecorded string

// newReadBudget returns the memory budget that all reads share.
func newReadBudget(env environment, cfg QueryConfig, q *quarantine.Quarantine) *readbudget.Budget {
	budget := readbudget.New(readbudget.Options{
		MaxWait: cfg.Engine.Timeout, Memory: env.memory,
		Track: func(ctx context.Context, text string) (func(), error) {
			return q.Begin(ctx, quarantine.Read, text)
		},
		Logger: env.componentLogger("reads"), Registerer: env.registerer,
	})
	env.shutdown.Defer(budget.Close)
	return budget
}

// newQueryPath adds the remote_read endpoints of the configuration file to stored, and creates the
// PromQL engine with the same settings as Prometheus.
func newQueryPath(env environment, sh shared, cfg QueryConfig, id string, budget *readbudget.Budget, f *fsm.FSM, stored *LongTerm) (*queryPath, error) {
	reader := remote.NewReader(f, stored.Queryable, env.componentLogger("remote"))
	sh.reloader.Add(reload.Subscriber{Name: "remote_read", Prepare: reload.Checked(remote.CheckReadConfig, reader.ApplyConfig)})
	q := &queryPath{budget: budget, source: budget.Charge(reader, readbudget.SeriesAPIFootprint), gaps: stored.Gaps, lookback: cfg.Engine.LookbackDelta}

	o := cfg.Engine
	o.Logger = env.componentLogger("query engine")
	o.Reg = env.registerer
	// The tracker limits concurrency, and after a crash it logs the queries that were running.
	tracker, err := query.NewTracker(env.dir, cfg.MaxConcurrency, o.Logger)
	if err != nil {
		return nil, err
	}
	o.ActiveQueryTracker = tracker
	o.NoStepSubqueryIntervalFn = func(int64) int64 {
		return time.Duration(sh.reloader.Config().File.GlobalConfig.EvaluationInterval).Milliseconds()
	}
	o.EnableAtModifier = true
	o.EnableNegativeOffset = true
	o.EnablePerStepStats = sh.features.has("promql-per-step-stats")
	o.EnableDelayedNameRemoval = sh.features.has("promql-delayed-name-removal")
	o.EnableTypeAndUnitLabels = sh.features.has("type-and-unit-labels")
	o.UseStartTimestamps = sh.features.has("use-start-timestamps")
	o.EnableQueryCost = sh.features.has("query-cost")
	o.FeatureRegistry = sh.featureRegistry
	o.Parser = sh.parser
	options := query.Options{Budget: budget, NoFastPaths: cfg.NoFastPaths}
	if unrecorded == "" {
		q.stats, options.RecordRule = querystats.New(id), q.recordRule
		env.shutdown.Go(func(ctx context.Context) { cancelDeniedQueries(ctx, f, q.stats) })
	}
	if cfg.ResultCacheBytes > 0 && !cfg.NoFastPaths {
		options.Cache = query.NewCache(query.CacheOptions{
			Source: stored.changeSource(reader.HasEndpoints), MaxBytes: cfg.ResultCacheBytes, Memory: env.memory, Registerer: env.registerer,
		})
		env.shutdown.Go(options.Cache.Run)
	}
	q.engine = query.New(o, options)
	env.shutdown.Defer(q.engine.Close) // This also closes the tracker.
	check := func(c *config.Config) error { return configcheck.LogFile(c.GlobalConfig.QueryLogFile) }
	sh.reloader.Add(reload.Subscriber{Name: "query_engine", Prepare: reload.Checked(check, func(c *config.Config) error {
		g := c.GlobalConfig
		if err := setQueryLog(q.engine, g.QueryLogFile); err != nil {
			return err
		}
		if o.EnableQueryCost {
			q.engine.SetQueryLimits(g.QueryMaxSeries, g.QueryMaxSamplesRead, time.Duration(g.QueryMaxDuration))
		}
		return nil
	})})
	return q, nil
}

// recordRule lists a query under the names of its rule and group, which Prometheus puts into ctx.
func (q *queryPath) recordRule(ctx context.Context, text string, read querystats.Read) (context.Context, *querystats.Query) {
	origin, _ := ctx.Value(promql.QueryOrigin{}).(map[string]any)
	group, _ := origin["ruleGroup"].(map[string]string)
	subject := querystats.Subject{Kind: readbudget.KindRule, Query: text, Rule: rules.FromOriginContext(ctx).Name, RuleGroup: group["name"]}
	return q.stats.Begin(ctx, querystats.Request{Subject: subject}, read)
}

// cancelDeniedQueries cancels the active queries that a new deny rule matches, until ctx is done.
func cancelDeniedQueries(ctx context.Context, f *fsm.FSM, stats *querystats.Recorder) {
	for {
		changed := f.Changed(deny.Stored.Prefix())
		stats.CancelMatching(func(q querystats.Request) bool {
			return q.Kind != readbudget.KindRule && f.DenyRules().MatchQuery(q.Kind, q.Query, q.Caller.Dashboard) != nil
		})
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// setQueryLog makes engine log its queries to file. An empty name disables the query log.
func setQueryLog(engine *query.Engine, file string) error {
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

// usageFlushTimeout is short because the flush cannot succeed when all nodes stop together.
const usageFlushTimeout = time.Second

// startUsage starts recording when metrics are used.
func startUsage(env environment, repl *replication) *usage.Tracker {
	if unrecorded != "" {
		return nil
	}
	tracker := usage.New(usage.Options{
		Requests: repl.Cluster.Requests, Roster: repl.Cluster.Roster, State: repl.FSM,
		Now: func() time.Time {
			now, _ := repl.Cluster.Clock.TrustedTime()
			return now
		},
		Logger: env.componentLogger("metric usage"), Registerer: env.registerer,
	})
	env.shutdown.DeferBestEffort(usageFlushTimeout, tracker.Flush, env.logger, "Failed to replicate the latest metric usage during shutdown")
	env.shutdown.Go(tracker.Run)
	return tracker
}
