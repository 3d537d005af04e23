// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// The test writes five hours of samples to a follower and to a stock Prometheus, and compares
// the results on every read path.
func TestStartTimestampsOnReadPaths(t *testing.T) {
	t.Parallel()
	bin := harness.BuildStock(t)
	receives := []string{features, "--web.enable-remote-write-receiver", "--web.enable-otlp-receiver", "--web.enable-admin-api"}
	stock := harness.Stock(t, local.StockOptions{Bin: bin, Flags: receives})
	sink := harness.Stock(t, local.StockOptions{Bin: bin, Flags: receives})
	config := filepath.Join(t.TempDir(), "prometheus.yml")
	require.NoError(t, os.WriteFile(config, fmt.Appendf(nil, `
remote_write:
- url: http://%s/api/v1/write
  protobuf_message: io.prometheus.write.v2.Request
  send_native_histograms: true
  queue_config: {max_shards: 1}
  write_relabel_configs: [{source_labels: [way], regex: read, action: drop}]
`, sink.Addr), 0o600))
	c := harness.New(t, features, "--config.file="+config, "--web.enable-otlp-receiver")
	awaitLevel(t, c.Nodes)
	n := followerOf(t, c)
	cl, peer := n.Client(), stock.Client()
	defer cl.Close()
	defer peer.Close()

	now := time.Now().Truncate(time.Minute)
	end := now.UnixMilli()
	begin := end - 300*minute
	for _, to := range []*client.Client{peer, cl} {
		for at := begin; at < end; at += 30 * minute {
			require.NoError(t, to.WriteStarts(t.Context(), rows(at, at+30*minute), startOf))
		}
		writeOTLP(t, to, now.Add(-time.Hour), now)
	}
	want, _ := read(t, stock.Server, newReader)
	require.Greater(t, want.Len(), 6*300)
	for _, x := range want[`{__name__="ints"}`] {
		require.Equal(t, startOf("ints", x.T), x.ST)
	}
	for _, n := range c.Nodes {
		requireData(t, want, n)
	}

	t.Run("retry without start timestamps", func(t *testing.T) {
		require.NoError(t, cl.Write(t.Context(), rows(end-30*minute, end)))
		requireData(t, want, n)
	})
	t.Run("queries", func(t *testing.T) { requireSameResults(t, cl, peer, begin, end) })
	t.Run("old reader", func(t *testing.T) {
		got, encodings := read(t, n, oldReader)
		require.ElementsMatch(t, legacyEncodings, encodings)
		require.Empty(t, client.Diff(want.WithoutStarts(), got, 5))
	})
	t.Run("Thanos", func(t *testing.T) {
		require.Empty(t, client.Diff(want.WithoutStarts(), readStore(t, n.Addr), 5))
	})
	t.Run("remote write", func(t *testing.T) {
		sent := client.Data{}
		for key, samples := range want {
			if key != `{__name__="counter",way="read"}` {
				sent[key] = samples
			}
		}
		harness.Await(t, waitTimeout, "all samples at the remote-write endpoint", func(context.Context) error {
			if got, _ := read(t, sink.Server, newReader); got.Len() < sent.Len() {
				return fmt.Errorf("%w: %d samples of %d", errDiffers, got.Len(), sent.Len())
			}
			return nil
		})
		requireData(t, sent, sink.Server)
	})
	t.Run("remote read", func(t *testing.T) {
		require.NoError(t, sink.Configure(fmt.Sprintf("remote_read: [{url: 'http://%s/api/v1/read', read_recent: true, required_matchers: {way: read}}]", n.Addr)))
		require.NoError(t, sink.Reload())
		reader := sink.Client()
		defer reader.Close()
		const expr = `resets(counter{way="read"}[2h])`
		right, err := peer.Query(t.Context(), expr, end)
		require.NoError(t, err)
		harness.Await(t, waitTimeout, "the same result by remote read", func(ctx context.Context) error {
			got, err := reader.Query(ctx, expr, end)
			if err == nil && got.String() != right.String() {
				err = fmt.Errorf("%w: %s, not %s", errDiffers, got, right)
			}
			return err
		})
	})
	t.Run("snapshots", func(t *testing.T) { openSnapshots(t, bin, n, want) })
	t.Run("migration", func(t *testing.T) { migrate(t, stock, want) })
}

// requireSameResults compares queries that use start timestamps, with and without the header that
// enables or disables them.
func requireSameResults(t *testing.T, cl, peer *client.Client, begin, end int64) {
	t.Helper()
	differ := 0
	for _, expr := range []string{
		"rate(counter[7m])", "increase(delta[10m])", "irate(counter[10m])", "resets(counter[2h])",
		"increase(ints[20m])", "histogram_count(rate(floats[20m]))",
		"increase(none[10m])", "increase(counter[10m] anchored)", "start_timestamp(counter)", "start_timestamp(ints)",
	} {
		var results []string
		for _, header := range []string{"", "true", "false"} {
			var both [2]string
			for i, c := range []*client.Client{peer, cl} {
				with := *c
				with.Header = c.Header.Clone()
				if header != "" {
					if with.Header == nil {
						with.Header = http.Header{}
					}
					with.Header.Set("X-Prometheus-Use-Start-Timestamps", header)
				}
				r, err := with.QueryRange(t.Context(), expr, begin, end, "60s")
				require.NoError(t, err)
				require.Equal(t, len(r.Series) > 0, header != "false" || !strings.HasPrefix(expr, "start_timestamp"), expr)
				both[i] = r.String()
			}
			require.Equal(t, both[0], both[1], "%s %q", expr, header)
			results = append(results, both[1])
		}
		require.Equal(t, results[0], results[1], expr)
		if results[1] != results[2] {
			differ++
		}
	}
	require.Greater(t, differ, 4, "the header must change the results")
}

// readStore reads all series through the Thanos Store API.
func readStore(t *testing.T, addr string) client.Data {
	t.Helper()
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	defer conn.Close()
	in, err := storepb.NewStoreClient(conn).Series(t.Context(), &storepb.SeriesRequest{
		MaxTime: math.MaxInt64 / 1_000_000, Matchers: []*storepb.LabelMatcher{{Type: storepb.LabelMatcher_RE, Name: "__name__", Value: ".+"}},
	})
	require.NoError(t, err)
	known := map[storepb.Chunk_Encoding]chunkenc.Encoding{
		storepb.Chunk_XOR: chunkenc.EncXOR, storepb.Chunk_HISTOGRAM: chunkenc.EncHistogram, storepb.Chunk_FLOAT_HISTOGRAM: chunkenc.EncFloatHistogram,
	}
	out := client.Data{}
	for {
		resp, err := in.Recv()
		if errors.Is(err, io.EOF) {
			return out
		}
		require.NoError(t, err)
		var pairs []string
		for _, l := range resp.GetSeries().GetLabels() {
			pairs = append(pairs, l.Name, l.Value)
		}
		key := client.Key(client.Labels(pairs...))
		for _, sent := range resp.GetSeries().GetChunks() {
			chunk, err := chunkenc.FromData(known[sent.Raw.Type], sent.Raw.Data)
			require.NoError(t, err)
			it := chunk.Iterator(nil)
			for vt := it.Next(); vt != chunkenc.ValNone; vt = it.Next() {
				out[key] = append(out[key], client.SampleOf(it, vt))
			}
			require.NoError(t, it.Err(), key)
		}
	}
}
