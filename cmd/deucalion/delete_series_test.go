// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

// terminal collects the output of a command, and calls whileAsked at its first question.
type terminal struct {
	logBuffer
	whileAsked func()
}

func (w *terminal) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("to continue: ")) {
		w.whileAsked()
	}
	return w.logBuffer.Write(p)
}

// setStdin replaces the standard input until the end of the test.
func setStdin(t *testing.T, text string) {
	t.Helper()
	name := filepath.Join(t.TempDir(), "stdin")
	require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
	file, err := os.Open(name)
	require.NoError(t, err)
	original := os.Stdin
	os.Stdin = file
	t.Cleanup(func() {
		os.Stdin = original
		require.NoError(t, file.Close())
	})
}

func TestDeleteSeriesCommand(t *testing.T) {
	base := launch(t, t.TempDir(), "--web.enable-admin-api").ready(t)
	start := time.Now().Add(-time.Minute)
	add := func(name string, seconds ...time.Duration) {
		for _, s := range seconds {
			require.Equal(t, http.StatusNoContent, writeAt(t, base, name, start.Add(s*time.Second), 1))
		}
	}
	requireLeft := func(samples int) {
		t.Helper()
		_, text, err := get(base + "/api/v1/query?query=" + url.QueryEscape(`{__name__!=""}[1h]`))
		require.NoError(t, err)
		require.Equal(t, samples, strings.Count(text, `"1"]`), text)
	}
	execute := func(want int, args ...string) string {
		t.Helper()
		stdout, stderr, code := runCLI(t, append([]string{"delete-series", "--url=" + base}, args...)...)
		require.Equal(t, want, code, stderr)
		return stdout + stderr
	}
	interact := func(selector, answers string, meanwhile func()) string {
		setStdin(t, answers)
		out := &terminal{whileAsked: sync.OnceFunc(meanwhile)}
		run(t.Context(), []string{"delete-series", "--url=" + base, "--match=" + selector}, out, out)
		return out.String()
	}
	const everything, some = `{cluster!="eu1"}`, `{__name__=~"a.*"}`
	add("a", 1, 2, 9)
	add("b", 1)

	require.Contains(t, execute(cli.ExitOK, "--match=a", "--dry-run", "--yes"), "3 samples of 1 series, from "+start.Add(time.Second).UTC().Format(time.RFC3339))
	require.Contains(t, execute(cli.ExitOK, "--match=a", "--dry-run", "-o", "json"), `"samples": 3`)
	require.Contains(t, execute(cli.ExitOK, "--match=typo", "--yes"), "Nothing was deleted")
	require.Contains(t, execute(cli.ExitUsage, "--match=a", "--yes", "--end", ""), "must not be empty")
	require.Contains(t, execute(cli.ExitUsage, "--match=a", "--yes", "--end=yesterday"), `--end: invalid time "yesterday"`)
	require.Regexp(t, "(?s)MATCHES EVERYTHING.*--allow-all", execute(cli.ExitFailed, "--match="+everything, "--yes"))
	for _, answer := range []string{"", "\n", "no\n"} {
		require.Contains(t, interact("a", answer, func() {}), "not confirmed")
	}
	require.Contains(t, interact(everything, "yes\n", func() {}), "not confirmed")
	requireLeft(4)

	// Samples that arrive within the previewed range need another confirmation. Newer ones survive.
	require.Regexp(t, "(?s)More samples match.*not confirmed", interact(some, "yes\n", func() { add("a2", 2) }))
	requireLeft(5)
	require.Regexp(t, "(?s)More samples match.*Deleted 7 samples of 2 series", interact(some, "yes\nyes\n", func() { add("a2", 3, 4, 5, 10) }))
	requireLeft(2)

	require.Contains(t, execute(cli.ExitOK, "--match=b", "--yes"), "Deleted 1 sample of")
	requireLeft(1)
	require.Contains(t, interact(everything, "delete everything\n", func() { add("c", 11) }), "Deleted 1 sample of")
	requireLeft(1)
	execute(cli.ExitOK, "--match="+everything, "--yes", "--allow-all")
	requireLeft(0)
}

// A delete reaches the bucket even through a node whose queries do not, so the dry run must too.
func TestDeleteSeriesCountsBucket(t *testing.T) {
	dir, bucket := t.TempDir(), t.TempDir()
	upload := func(firstMillisecond int) string {
		series := storage.NewListSeries(labels.FromStrings("__name__", "a"), chunks.GenerateSamples(firstMillisecond, 10))
		block, err := tsdb.CreateBlock([]storage.Series{series}, bucket, 0, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		meta, err := os.ReadFile(filepath.Join(block, "meta.json"))
		require.NoError(t, err)
		meta = append([]byte(`{"thanos": {"labels": {"cluster": "eu1"}, "source": "sidecar"},`), meta[1:]...)
		require.NoError(t, os.WriteFile(filepath.Join(block, "meta.json"), meta, 0o666))
		return block
	}
	lost := upload(1_500_000_000_000)
	upload(1_600_000_000_000)
	upload(1_600_000_000_005)
	config, objstore := filepath.Join(dir, "prometheus.yml"), filepath.Join(dir, "objstore.yml")
	require.NoError(t, os.WriteFile(config, []byte("global: {external_labels: {cluster: eu1}}"), 0o666))
	require.NoError(t, os.WriteFile(objstore, fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket), 0o666))
	base := launch(t, t.TempDir(), "--web.enable-admin-api", "--config.file="+config, "--objstore.config-file="+objstore, "--objstore.cache-size=0").ready(t)
	write(t, base, "a", 1)
	write(t, base, "b", 1)
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		stdout, stderr, _ := runCLI(t, "delete-series", "--url="+base, "--match=a", "--start=1600000000", "--dry-run")
		require.Contains(c, stdout+stderr, "16 samples of 1 series, from 2020-09-13")
	}, time.Minute, 100*time.Millisecond)

	require.NoError(t, os.RemoveAll(filepath.Join(lost, "chunks")))
	_, stderr, code := runCLI(t, "delete-series", "--url="+base, "--match=a", "--yes")
	require.Equal(t, cli.ExitFailed, code)
	require.Regexp(t, "nothing was deleted.*cannot be read from object storage", stderr)
}
