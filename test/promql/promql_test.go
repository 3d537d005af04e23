// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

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

	"github.com/deucaliondb/deucalion/internal/query/admission"
)

const noResetHints = "a hint that a counter was not reset depends on how the samples lie in chunks, which differs between nodes"

// leftOut are evaluations that need what this storage does not keep, as docs/reference/differences.md says.
var leftOut = map[string]map[string]string{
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
	budget := admission.New(admission.Options{
		Patience: time.Minute, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(), Series: func() int64 { return 0 },
	})
	t.Cleanup(func() { require.NoError(t, budget.Close()) })
	engine := budget.NewEngine(promql.EngineOpts{ // as promqltest.NewTestEngine has it
		MaxSamples: promqltest.DefaultMaxSamplesPerQuery, Timeout: 100 * time.Second, NoStepSubqueryIntervalFn: func(int64) int64 { return time.Minute.Milliseconds() },
		EnableAtModifier: true, EnableNegativeOffset: true, EnableDelayedNameRemoval: true, UseStartTimestamps: true, Parser: parser.NewParser(promqltest.TestParserOpts),
	}, 4)
	files, err := filepath.Glob(filepath.Join(moduleDir(t), "promql", "promqltest", "testdata", "*.test"))
	require.NoError(t, err)
	require.Greater(t, len(files), 15)
	left := 0
	for _, file := range files {
		name := filepath.Base(file)
		t.Run(name, func(t *testing.T) {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			out := leftOut[name]
			left += len(out)
			promqltest.RunTestWithStorage(t, without(t, string(text), out), engine, func(tb testing.TB) storage.Storage {
				n.empty(tb)
				return charged{n, budget.Charge(n, admission.Listed)}
			})
		})
	}
	total := 0
	for _, out := range leftOut {
		total += len(out)
	}
	require.Equal(t, total, left, "files that are left out are there")
}

// charged is a node whose queries are answered as those of rules and people are.
type charged struct {
	*node
	source storage.Queryable
}

func (c charged) Querier(mint, maxt int64) (storage.Querier, error) {
	return c.source.Querier(mint, maxt)
}

// moduleDir is where Prometheus's sources are.
func moduleDir(t *testing.T) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", "github.com/prometheus/prometheus").Output()
	require.NoError(t, err)
	return strings.TrimSpace(string(out))
}

// without removes evaluations with what they expect, each of which must be there once. Line numbers stay.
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
