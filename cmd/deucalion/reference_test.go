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

// docs/reference/flags.md matches the flag definitions.
func TestFlagsReference(t *testing.T) {
	app := kingpin.New("deucalion", "")
	(&options{}).flags(app)
	flags := slices.DeleteFunc(app.Model().Flags, func(f *kingpin.FlagModel) bool { return f.Hidden || strings.HasPrefix(f.Name, "help") })
	slices.SortFunc(flags, func(a, b *kingpin.FlagModel) int { return cmp.Compare(a.Name, b.Name) })
	var b strings.Builder
	b.WriteString("# Flags\n\nThis page lists the server flags, as shown by `deucalion --help`. Each command has its own `--help`.\n" +
		"Flags that also exist in Prometheus behave the same, except as listed in [Differences](differences.md).\n\n| Flag | Default | Description |\n|---|---|---|\n")
	for _, f := range flags {
		value := ""
		if d := strings.Join(f.Default, ", "); d != "" {
			value = "`" + d + "`"
		}
		fmt.Fprintf(&b, "| `--%s` | %s | %s |\n", f.Name, value, strings.ReplaceAll(strings.ReplaceAll(f.Help, "|", `\|`), "\n", " "))
	}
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
			rows = append(rows, fmt.Sprintf("| `%s` | %s | %s |\n", m[1], strings.ReplaceAll(m[3], ",", ", "), strings.ReplaceAll(help, "|", `\|`)))
		}
	}
	slices.Sort(rows)
	checkReference(t, "metrics.md", "# Metrics\n\nEach node exports these metrics at `/metrics`, in addition to Prometheus's own. "+
		"[Monitoring](../how-to/monitoring.md) explains the most important ones.\n\n| Metric | Labels | Description |\n|---|---|---|\n"+strings.Join(slices.Compact(rows), ""))
}
