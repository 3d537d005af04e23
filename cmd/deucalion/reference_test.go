// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/alecthomas/kingpin/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/server"
)

var update = flag.Bool("update", false, "regenerate the pages in docs/reference")

// checkReference compares a page in docs/reference with text. With -update, it writes the page
// first.
func checkReference(t *testing.T, page, text string) {
	t.Helper()
	file := "../../docs/reference/" + page
	if *update {
		require.NoError(t, os.WriteFile(file, []byte(text), 0o666))
	}
	want, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Equal(t, string(want), text, "go test ./cmd/deucalion -run Reference -update")
}

// sameAsPrometheus matches the flags that Prometheus's documentation describes completely.
var sameAsPrometheus = regexp.MustCompile(`^(alertmanager\.|auto-go|config\.auto-reload|log\.|rules\.|storage\.remote\.|` +
	`query\.(lookback-delta|max-samples|timeout)|web\.(config|console|cors|enable-(admin|lifecycle|otlp)|external-url|` +
	`listen-address|max-notifications|page-title|read-timeout|remote-write-receiver\.accepted|route-prefix|search|user-assets))`)

// docs/reference/flags.md matches the flag definitions.
func TestFlagsReference(t *testing.T) {
	app := kingpin.New("deucalion", "")
	(&options{}).flags(app)
	flags := slices.DeleteFunc(app.Model().Flags, func(f *kingpin.FlagModel) bool { return f.Hidden || strings.HasPrefix(f.Name, "help") })
	slices.SortFunc(flags, func(a, b *kingpin.FlagModel) int { return cmp.Compare(a.Name, b.Name) })
	var b strings.Builder
	b.WriteString("# Flags\n\n`deucalion --help` describes all server flags.\n\n| Flag | Default | Description |\n|---|---|---|\n")
	var inherited []string
	for _, f := range flags {
		value := strings.Join(f.Default, ",")
		if sameAsPrometheus.MatchString(f.Name) {
			inherited = append(inherited, "`--"+strings.TrimSuffix(f.Name+"="+value, "=")+"`")
			continue
		}
		if value != "" {
			value = "`" + value + "`"
		}
		fmt.Fprintf(&b, "| `--%s` | %s | %s |\n", f.Name, value, strings.ReplaceAll(strings.ReplaceAll(f.Help, "|", `\|`), "\n", " "))
	}
	fmt.Fprintf(&b, "\n## As in Prometheus\n\nThese flags, shown with their defaults, work [as in Prometheus]"+
		"(https://prometheus.io/docs/prometheus/latest/command-line/prometheus/), apart from a few [differences](differences.md):\n\n%s\n",
		strings.Join(inherited, ",\n"))
	checkReference(t, "flags.md", b.String())
}

var descPattern = regexp.MustCompile(`^Desc{fqName: "(deucalion_[a-z_]+)", help: ("(?:[^"\\]|\\.)*"), .*variableLabels: {(.*)}}$`)

// docs/reference/metrics.md matches the metrics that a node registers.
func TestMetricsReference(t *testing.T) {
	bucket := filepath.Join(t.TempDir(), "bucket.yml")
	require.NoError(t, os.WriteFile(bucket, fmt.Appendf(nil, "type: FILESYSTEM\nconfig: {directory: %s}\n", t.TempDir()), 0o666))
	conf := filepath.Join(t.TempDir(), "prometheus.yml")
	require.NoError(t, os.WriteFile(conf, []byte("global: {external_labels: {cluster: a}}\n"), 0o666))
	o, err := parse(t, "--storage.tsdb.path="+t.TempDir(), "--web.listen-address=127.0.0.1:0", "--cluster.listen-address=127.0.0.1:0",
		"--config.file="+conf, "--objstore.config-file="+bucket)
	require.NoError(t, err)
	registry := prometheus.NewRegistry()
	o.server.Logger, o.server.Registry = slog.New(slog.DiscardHandler), registry
	srv, err := server.New(o.server)
	require.NoError(t, err)
	require.NoError(t, srv.Start())
	defer func() { require.NoError(t, srv.Stop()) }()

	all := make(chan *prometheus.Desc)
	go func() {
		defer close(all)
		registry.Describe(all)
	}()
	var rows []string
	for d := range all {
		if m := descPattern.FindStringSubmatch(d.String()); m != nil {
			help, err := strconv.Unquote(m[2])
			require.NoError(t, err)
			name := strings.TrimSuffix(m[1]+"{"+m[3]+"}", "{}")
			rows = append(rows, fmt.Sprintf("| `%s` | %s |\n", name, strings.ReplaceAll(help, "|", `\|`)))
		}
	}
	slices.Sort(rows)
	checkReference(t, "metrics.md", "# Metrics\n\nEach node exports these metrics at `/metrics`, in addition to Prometheus's own."+
		"\n\n| Metric | Description |\n|---|---|\n"+strings.Join(slices.Compact(rows), ""))
}
