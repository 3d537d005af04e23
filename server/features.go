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

	"github.com/deucaliondb/deucalion/internal/query/syntax"
)

// Features is what --enable-feature has switched on.
type Features struct{ names []string }

func (f Features) has(name string) bool { return slices.Contains(f.names, name) }

// knownFeatures are those that do something here.
var knownFeatures = []string{
	"auto-reload-config", "concurrent-rule-eval", "created-timestamp-zero-ingestion", "extra-scrape-metrics", "openmetrics2",
	"otlp-deltatocumulative", "otlp-native-delta-ingestion", "promql-binop-fill-modifiers", "promql-delayed-name-removal",
	"promql-experimental-functions", "promql-per-step-stats", "promql-unquoted-utf8-names", "query-cost", "search-api", "st-storage", "st-synthesis",
	"type-and-unit-labels", "use-start-timestamps", "xor2-encoding", "zstd-scrape",
}

// idleFeatures are Prometheus's that have no effect, each with the reason.
var idleFeatures = map[string]string{
	"exemplar-storage":                "exemplars are always stored; storage.exemplars.max_exemplars: 0 switches them off",
	"metadata-wal-records":            "metadata is always replicated",
	"native-histograms":               "native histograms are always stored; set scrape_native_histograms to scrape them",
	"ooo-native-histograms":           "it is always on",
	"promql-duration-expr":            "it is always on",
	"promql-extended-range-selectors": "it is always on",
	"memory-snapshot-on-shutdown":     "a graceful stop always makes a snapshot",
	"delayed-compaction":              "the nodes merge their blocks independently of each other",
	"fast-startup":                    "there is no write-ahead log beside Raft's",
	"use-uncached-io":                 "blocks are read soon after they are written",
	"histograms-st-encoding":          "histograms with start timestamps always have it, others never",
	"old-ui":                          "there is one user interface",
}

// setFeatures reads --enable-feature. Unknown names are a warning, as in Prometheus.
func ParseFeatures(lists []string, logger *slog.Logger) (Features, error) {
	var f Features
	for _, list := range lists {
		for name := range strings.SplitSeq(list, ",") {
			why, idle := idleFeatures[name]
			switch {
			case idle:
				logger.Warn("This option for --enable-feature has no effect", "option", name, "reason", why)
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

// parser is the one for all expressions.
func (f Features) parser() parser.Parser {
	return syntax.NewParser(parser.Options{
		EnableExperimentalFunctions: f.has("promql-experimental-functions"),
		EnableBinopFillModifiers:    f.has("promql-binop-fill-modifiers"),
		EnableUnquotedUTF8Names:     f.has("promql-unquoted-utf8-names"),
	})
}

// featureRegistry is what /api/v1/features shows of the process, its storage and rules. The engine, scraping and the API
// add theirs; the manager of rules does too, but only on the node that evaluates them.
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
	r.Disable(features.UI, "ui_v2") // there is a page of our own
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
