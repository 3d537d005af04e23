// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package promql_test

import (
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

const noResetHints = "the NotCounterReset hint depends on the chunk layout, which differs between nodes"

// skippedEvals lists, by file and with the reason, the evaluations that depend on information that
// this storage does not keep.
var skippedEvals = map[string]map[string]string{
	"native_histograms.test": {
		"eval instant at 5m sum(metric)":                                noResetHints,
		"eval instant at 5m avg(metric)":                                noResetHints,
		`eval instant at 3m sum(metric{type=~"counter.*"})`:             noResetHints,
		`eval instant at 3m avg(metric{type=~"counter.*"})`:             noResetHints,
		"eval instant at 3m sum_over_time(mixed[3m])":                   noResetHints,
		"eval instant at 3m avg_over_time(mixed[3m])":                   noResetHints,
		"eval instant at 11m histogram_count(sum_over_time(mixed[2m]))": noResetHints,
		"eval instant at 11m histogram_count(avg_over_time(mixed[2m]))": noResetHints,
	},
	"range_queries.test": {"eval instant at 2m some_metric[2m]": noResetHints},
}

func TestPromQL(t *testing.T) {
	n := startFollower(t, startCluster(t))
	budget := readbudget.New(readbudget.Options{
		MaxWait: time.Minute, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	t.Cleanup(func() { require.NoError(t, budget.Close()) })
	engine := query.New(promql.EngineOpts{ // Same options as promqltest.NewTestEngine.
		MaxSamples:               promqltest.DefaultMaxSamplesPerQuery,
		Timeout:                  100 * time.Second,
		NoStepSubqueryIntervalFn: func(int64) int64 { return time.Minute.Milliseconds() },
		EnableAtModifier:         true,
		EnableNegativeOffset:     true,
		EnableDelayedNameRemoval: true,
		UseStartTimestamps:       true,
		Parser:                   parser.NewParser(promqltest.TestParserOpts),
	}, query.Options{Budget: budget})
	files, err := filepath.Glob(filepath.Join(moduleDir(t), "promql", "promqltest", "testdata", "*.test"))
	require.NoError(t, err)
	require.Greater(t, len(files), 15)
	left := 0
	for _, file := range files {
		name := filepath.Base(file)
		t.Run(name, func(t *testing.T) {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			out := skippedEvals[name]
			left += len(out)
			promqltest.RunTestWithStorage(t, without(t, string(text), out), engine, func(tb testing.TB) storage.Storage {
				n.empty(tb)
				return charged{n, budget.Charge(n, readbudget.SeriesAPIFootprint)}
			})
		})
	}
	total := 0
	for _, out := range skippedEvals {
		total += len(out)
	}
	require.Equal(t, total, left, "every file in skippedEvals must exist")
}

// charged is a node whose queries go through query admission, as rule and API queries do.
type charged struct {
	*node
	source storage.Queryable
}

func (c charged) Querier(mint, maxt int64) (storage.Querier, error) {
	return c.source.Querier(mint, maxt)
}

// moduleDir returns the directory of the Prometheus module.
func moduleDir(t *testing.T) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", "github.com/prometheus/prometheus").Output()
	require.NoError(t, err)
	return strings.TrimSpace(string(out))
}

// without blanks out the given evaluations and their expected results, which preserves line
// numbers. Each evaluation must occur exactly once.
func without(t *testing.T, text string, out map[string]string) string {
	t.Helper()
	lines := strings.Split(text, "\n")
	removed := map[string]int{}
	for i := 0; i < len(lines); i++ {
		eval := strings.TrimSpace(lines[i])
		if _, ok := out[eval]; !ok {
			continue
		}
		removed[eval]++
		for ; i < len(lines) && strings.TrimSpace(lines[i]) != ""; i++ {
			lines[i] = ""
		}
	}
	for eval := range out {
		require.Equal(t, 1, removed[eval], eval)
	}
	return strings.Join(lines, "\n")
}
