// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package admin_test

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const noCacheFlag = "--objstore.cache-size=0"

// startWithoutCache starts a node that has a current sample of the series "a", and one at the time old
// in its bucket.
func startWithoutCache(t *testing.T, old int64) *local.Server {
	series := func(at int64) []prompb.TimeSeries {
		return []prompb.TimeSeries{{Labels: client.Labels("__name__", "a"), Samples: []prompb.Sample{{Timestamp: at, Value: 1}}}}
	}
	dir, bucket := t.TempDir(), t.TempDir()
	buckettest.Sidecar{Labels: map[string]string{"cluster": "eu1"}, From: old, To: old + 1000, Series: series(old)}.Upload(t, bucket)
	for name, text := range map[string]string{
		"bucket.yml":     fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", bucket),
		"prometheus.yml": "{global: {external_labels: {cluster: eu1}, evaluation_interval: 200ms}, rule_files: [rules.yml]}",
		"rules.yml":      "groups: [{name: g, rules: [{record: long, expr: 'count_over_time(a[60d])'}, {record: short, expr: 'count_over_time(a[1d])'}]}]",
		"page.html":      `{{ query "count_over_time(a[60d])" | first | value }}`,
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o666))
	}
	c := harness.Prepare(t, local.ClusterOptions{Nodes: 1, Flags: []string{
		noCacheFlag, "--web.console.templates=" + dir,
		"--config.file=" + filepath.Join(dir, "prometheus.yml"), "--objstore.config-file=" + filepath.Join(dir, "bucket.yml"),
	}})
	harness.Start(t, c)
	require.NoError(t, harness.Clients(t, c.Nodes)[0].Write(t.Context(), series(time.Now().UnixMilli())))
	return c.Nodes[0]
}

func TestNoReaderSilentlyOmitsBucketWithoutCache(t *testing.T) {
	t.Parallel()
	old := time.Now().Add(-30 * 24 * time.Hour).Truncate(2 * time.Hour).UnixMilli()
	n := startWithoutCache(t, old)
	cl := n.Client()
	defer cl.Close()
	awaitBody := func(t *testing.T, path, pattern string) {
		t.Helper()
		harness.Await(t, 30*time.Second, path+" to match "+pattern, func(ctx context.Context) error {
			resp, err := cl.Do(ctx, http.MethodGet, path, nil, nil)
			if err == nil && !regexp.MustCompile(pattern).Match(resp.Body) {
				err = fmt.Errorf("got %s", resp.Body)
			}
			return err
		})
	}
	awaitBody(t, "/api/v1/query?query=a[60d]", `"status":"success".*"warnings":.*`+noCacheFlag)

	t.Run("remote read", func(t *testing.T) {
		a := &prompb.LabelMatcher{Name: "__name__", Value: "a"}
		_, err := cl.Read(t.Context(), old, time.Now().UnixMilli(), a)
		assert.ErrorContains(t, err, noCacheFlag)
		_, _, err = cl.ReadChunks(t.Context(), "Prometheus/3.16.0", old, time.Now().UnixMilli(), a)
		assert.ErrorContains(t, err, noCacheFlag)
		recent, err := cl.Read(t.Context(), old+time.Hour.Milliseconds(), time.Now().UnixMilli(), a)
		require.NoError(t, err)
		require.Equal(t, 1, recent.Len())
	})
	t.Run("Thanos", func(t *testing.T) { requireStoreAPIFails(t, n.Addr, old, noCacheFlag) })
	t.Run("console", func(t *testing.T) { awaitBody(t, "/consoles/page.html", noCacheFlag) })
	t.Run("rules", func(t *testing.T) {
		awaitBody(t, "/api/v1/rules", `"name":"long".*`+noCacheFlag+`.*"name":"short".*"health":"ok"`)
	})
	t.Run("export for a backup", func(t *testing.T) {
		path := fmt.Sprintf("/api/v1/admin/tsdb/export?long_term=true&complete=true&start=%d&end=%d", old/1000, old/1000+1)
		resp, err := cl.Do(t.Context(), http.MethodGet, path, nil, nil)
		require.NoError(t, err)
		require.Equal(t, http.StatusOK, resp.Status)
		require.Regexp(t, `"numSamples": ?1\b`, string(resp.Body))
	})
}

// requireStoreAPIFails checks that Thanos Query would ask the node for a time, and get an error.
func requireStoreAPIFails(t *testing.T, address string, at int64, reason string) {
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	defer conn.Close()
	info, err := storepb.NewInfoClient(conn).Info(t.Context(), &storepb.InfoRequest{})
	require.NoError(t, err)
	assert.Equal(t, at, info.GetStore().GetMinTime())

	store := storepb.NewStoreClient(conn)
	_, err = store.LabelNames(t.Context(), &storepb.LabelNamesRequest{Start: at, End: math.MaxInt64})
	assert.ErrorContains(t, err, reason)
	_, err = store.LabelValues(t.Context(), &storepb.LabelValuesRequest{Label: "__name__", Start: at, End: math.MaxInt64})
	assert.ErrorContains(t, err, reason)
	series, err := store.Series(t.Context(), &storepb.SeriesRequest{
		MinTime: at, MaxTime: math.MaxInt64, Matchers: []*storepb.LabelMatcher{{Name: "__name__", Value: "a"}},
	})
	for err == nil {
		_, err = series.Recv()
	}
	require.ErrorContains(t, err, reason)
}
