// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"
)

func mustRun(t *testing.T, args ...string) string {
	t.Helper()
	stdout, stderr, code := runCLI(t, args...)
	require.Zero(t, code, stderr)
	return stdout
}

func fileWith(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "samples")
	require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	return file
}

// writeEveryKind writes floats with special values, and each kind of native histogram.
func writeEveryKind(t *testing.T, base string, start int64) {
	t.Helper()
	named := func(name string) prompb.TimeSeries {
		return prompb.TimeSeries{Labels: []prompb.Label{{Name: "__name__", Value: name}, {Name: "odd.label", Value: "a\"b\n\\ <ü>"}}}
	}
	floats, mixed := named("floats"), named("mixed")
	special := []uint64{value.StaleNaN, value.NormalNaN, 0xfff8 << 48, 1 << 63, 1, 0x7ff << 52, 0xfff << 52, math.Float64bits(math.MaxFloat64)}
	for i := range int64(20_000) {
		v := math.Sqrt(float64(i)) * math.Pow(10, float64(i%50-25))
		if i%997 == 0 {
			v = math.Float64frombits(special[i/997%int64(len(special))])
		}
		floats.Samples = append(floats.Samples, prompb.Sample{Timestamp: start + i, Value: v})
	}
	mixed.Samples = []prompb.Sample{{Timestamp: start, Value: 1}}
	for i := range int64(10) {
		mixed.Histograms = append(mixed.Histograms,
			prompb.FromIntHistogram(start+10+i, tsdbutil.GenerateTestHistogram(i%7)),
			prompb.FromFloatHistogram(start+20+i, tsdbutil.GenerateTestGaugeFloatHistogram(i)),
			prompb.FromIntHistogram(start+30+i, tsdbutil.GenerateTestCustomBucketsHistogram(i)))
	}
	body, err := (&prompb.WriteRequest{Timeseries: []prompb.TimeSeries{floats, mixed}}).Marshal()
	require.NoError(t, err)
	res, err := http.Post(base+"/api/v1/write", "application/x-protobuf", bytes.NewReader(snappy.Encode(nil, body)))
	require.NoError(t, err)
	require.NoError(t, res.Body.Close())
	require.Equal(t, http.StatusNoContent, res.StatusCode)
}

// breakingProxy passes on only the first bytes of each response.
func breakingProxy(t *testing.T, base string, bytes int64) string {
	target, err := url.Parse(base)
	require.NoError(t, err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.ModifyResponse = func(r *http.Response) error {
		if strings.HasSuffix(r.Request.URL.Path, "/export") {
			r.Body = struct {
				io.Reader
				io.Closer
			}{io.MultiReader(io.LimitReader(r.Body, bytes), iotest.ErrReader(io.EOF)), r.Body}
		}
		return nil
	}
	server := httptest.NewServer(proxy)
	t.Cleanup(server.Close)
	return server.URL
}

func TestExportAndImportKeepEverySample(t *testing.T) {
	config := fileWith(t, "global: {external_labels: {site: north}}")
	source := launch(t, t.TempDir(), "--web.enable-admin-api", "--config.file="+config).ready(t)
	target := launch(t, t.TempDir(), "--web.enable-admin-api").ready(t)
	writeEveryKind(t, source, time.Now().Add(-time.Minute).UnixMilli())
	all := `--match={"odd.label"!=""}`
	exported := mustRun(t, "export", all, "--url="+source)
	require.NotContains(t, exported, "north")

	// The importer compares the bits of each sample with the stored ones.
	file := fileWith(t, exported)
	require.Contains(t, mustRun(t, "import", file, "--url="+source), "20031 samples, of which 20031 were already stored")

	// The command reads a compressed pipe.
	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	fmt.Fprint(z, exported)
	require.NoError(t, z.Close())
	cmd := exec.Command(os.Args[0], "import", "-", "--url="+target)
	cmd.Env, cmd.Stdin = append(os.Environ(), runMainEnv+"=1"), &zipped
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), "20031 samples, of which 0 were already stored")
	for _, expr := range []string{"floats[1h]", "mixed[1h]"} {
		require.Equal(t, mustRun(t, "query", expr, "--url="+source), mustRun(t, "query", expr, "--url="+target))
	}
	again := fileWith(t, mustRun(t, "export", all, "--url="+target))
	require.Contains(t, mustRun(t, "import", again, "--url="+source), "20031 samples, of which 20031 were already stored")

	// The proxy even hides the break, as one that speaks HTTP/1.0 does.
	resumed, stderr, code := runCLI(t, "export", all, "--url="+breakingProxy(t, source, 100_000))
	require.Zero(t, code, stderr)
	require.Contains(t, stderr, "will resume")
	require.Equal(t, exported, resumed)
}

func TestImportOfAFile(t *testing.T) {
	at := "--url=" + launch(t, t.TempDir(), "--web.enable-admin-api", "--storage.tsdb.retention.time=100y").ready(t)
	const good = "orders 1 1577836800000\norders 2 1262304000000\n"
	for text, want := range map[string]string{
		good + "orders{ 3\n":              "nothing was imported: line 3",
		good + "orders 3 1577836800000\n": `1 samples conflict with an earlier value at the same time, such as {__name__="orders"} at 2020-01-01`,
		fmt.Sprint(good, "orders 3 ", time.Now().Add(time.Hour).UnixMilli()): "line 3, read as the text format: the time",
		"\x1f\x8b\x08\x00": "truncated",
	} {
		_, stderr, code := runCLI(t, "import", fileWith(t, text), at)
		require.Equal(t, 1, code)
		require.Contains(t, stderr, want)
	}
	stdout, stderr, code := runCLI(t, "export", "--match=orders", at)
	require.Equal(t, []any{"", "warning: no samples match\n", 0}, []any{stdout, stderr, code})

	mustRun(t, "import", fileWith(t, good), at)
	require.Equal(t, `{"metric":{"__name__":"orders"},"values":[2,1],"timestamps":[1262304000000,1577836800000]}`+"\n", mustRun(t, "export", "--match=orders", at))
	require.Contains(t, mustRun(t, "export", "--match=orders", "--start=2010-01-02", "--end=2020-01-01", at), `"values":[1]`)
	require.Equal(t, "SERIES  VALUE\norders  1\n", mustRun(t, "query", "orders", "--time=2020-01-01", at))
	require.Equal(t, "__name__,timestamp,value\norders,2020-01-01T00:00:00.000Z,1\norders,2020-01-01T00:04:00.000Z,1\n",
		mustRun(t, "query", "orders", "--start=2020-01-01", "--end=2020-01-01T00:10:00Z", "--step=4m", "-o", "csv", at))

	_, stderr, code = runCLI(t, "query", "sum(", at)
	require.Equal(t, 1, code)
	require.Contains(t, stderr, "unclosed left parenthesis")
}
