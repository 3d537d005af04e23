// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"errors"
	"log/slog"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/template"
	"github.com/prometheus/prometheus/util/features"

	"github.com/deucaliondb/deucalion/query/syntax"
)

// Features is a set of feature flags, as given to --enable-feature. The zero value enables none.
type Features struct{ names []string }

func (f Features) has(name string) bool { return slices.Contains(f.names, name) }

// knownFeatures lists the feature flags that have an effect.
var knownFeatures = []string{
	"auto-reload-config", "concurrent-rule-eval", "created-timestamp-zero-ingestion", "extra-scrape-metrics", "openmetrics2",
	"otlp-deltatocumulative", "otlp-native-delta-ingestion", "promql-binop-fill-modifiers", "promql-delayed-name-removal",
	"promql-experimental-functions", "promql-per-step-stats", "promql-unquoted-utf8-names", "query-cost", "search-api", "st-storage", "st-synthesis",
	"type-and-unit-labels", "use-start-timestamps", "xor2-encoding", "zstd-scrape",
}

// noopFeatures maps Prometheus's feature flags that have no effect in Deucalion to the reason.
var noopFeatures = map[string]string{
	"exemplar-storage":                "exemplars are always stored; set storage.exemplars.max_exemplars to 0 to disable them",
	"metadata-wal-records":            "metadata is always replicated",
	"native-histograms":               "native histograms are always stored; set scrape_native_histograms to scrape them",
	"ooo-native-histograms":           "it is always on",
	"promql-duration-expr":            "it is always on",
	"promql-extended-range-selectors": "it is always on",
	"memory-snapshot-on-shutdown":     "a graceful shutdown always takes a snapshot",
	"delayed-compaction":              "the nodes compact their blocks independently of each other",
	"fast-startup":                    "the Raft log is the only write-ahead log",
	"use-uncached-io":                 "blocks are read soon after they are written",
	"histograms-st-encoding":          "this encoding is always used for histograms with start timestamps, and never for others",
	"old-ui":                          "there is only one web UI",
}

// ParseFeatures parses comma-separated lists of feature flags. As in Prometheus, an unknown name is
// only logged as a warning. It returns an error if two features conflict.
func ParseFeatures(lists []string, logger *slog.Logger) (Features, error) {
	var f Features
	for _, list := range lists {
		for name := range strings.SplitSeq(list, ",") {
			reason, noop := noopFeatures[name]
			switch {
			case noop:
				logger.Warn("This option for --enable-feature has no effect", "option", name, "reason", reason)
			case slices.Contains(knownFeatures, name):
				f.names = append(f.names, name)
				logger.Info("Feature enabled", "option", name)
			default:
				logger.Warn("Unknown option for --enable-feature", "option", name)
			}
		}
	}
	if f.has("otlp-deltatocumulative") && f.has("otlp-native-delta-ingestion") {
		return Features{}, errors.New("cannot enable otlp-deltatocumulative and otlp-native-delta-ingestion features at the same time")
	}
	return f, nil
}

// forCluster returns the features that give correct results if other nodes scrape too.
//
// With st-synthesis, a scrape loop subtracts the first value that it has seen from each counter, so
// the counters would jump whenever their target moves. The decision cannot follow the number of
// members, because the counters would then jump when a node joins.
func (f Features) forCluster(logger *slog.Logger) Features {
	const name = "st-synthesis"
	if !f.has(name) {
		return f
	}
	logger.Warn("This option for --enable-feature has no effect", "option", name,
		"reason", "other nodes can join this one, and counters would jump when a target moves between them; counters are stored as scraped")
	return Features{slices.DeleteFunc(slices.Clone(f.names), func(n string) bool { return n == name })}
}

// parser returns a PromQL parser with the enabled syntax features.
func (f Features) parser() parser.Parser {
	return syntax.NewParser(parser.Options{
		EnableExperimentalFunctions: f.has("promql-experimental-functions"),
		EnableBinopFillModifiers:    f.has("promql-binop-fill-modifiers"),
		EnableUnquotedUTF8Names:     f.has("promql-unquoted-utf8-names"),
	})
}

// featureRegistry returns the registry behind /api/v1/features, filled with the features of the
// server, the storage and the rules. The query engine, the scraper and the API add their own. The
// rule manager would too, but only on the node that evaluates rules.
func featureRegistry(f Features, autoReload bool) features.Collector {
	r := features.NewRegistry()
	r.Enable(features.Prometheus, "server_mode")
	r.Disable(features.Prometheus, "agent_mode")
	r.Enable(features.Prometheus, labels.ImplementationName)
	r.Set(features.Prometheus, "auto_reload_config", autoReload)
	for _, name := range []string{"exemplar_storage", "isolation", "native_histograms", "xor2_encoding"} {
		r.Enable(features.TSDB, name)
	}
	for _, name := range []string{"delayed_compaction", "use_uncached_io"} {
		r.Disable(features.TSDB, name)
	}
	for _, name := range []string{"histograms_st_encoding", "st_storage"} {
		r.Set(features.TSDB, name, f.has("st-storage"))
	}
	r.Disable(features.UI, "ui_v2") // Deucalion has its own web UI.
	r.Disable(features.UI, "ui_v3")
	r.Set(features.Rules, "concurrent_rule_eval", f.has("concurrent-rule-eval"))
	r.Enable(features.Rules, "keep_firing_for")
	r.Enable(features.Rules, "query_offset")
	if f.has("st-synthesis") {
		r.Enable(features.Scrape, "st-synthesis")
	}
	template.RegisterFeatures(r)
	return r
}
