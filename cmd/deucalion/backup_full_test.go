// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/blocks"
)

// fillToSeriesLimit writes series with a label value of their own until the node rejects one, and
// returns the number of series in the requests before.
func fillToSeriesLimit(t *testing.T, base string) (series uint64) {
	t.Helper()
	const batch, maxSeries = 1000, 1_000_000
	now := time.Now().UnixMilli()
	for deadline := now + 5*time.Minute.Milliseconds(); series < maxSeries && time.Now().UnixMilli() < deadline; {
		var request prompb.WriteRequest
		for n := range uint64(batch) {
			request.Timeseries = append(request.Timeseries, prompb.TimeSeries{
				Labels:    []prompb.Label{{Name: "__name__", Value: "spike"}, {Name: "request", Value: fmt.Sprintf("%064d", series+n)}},
				Samples:   []prompb.Sample{{Timestamp: now, Value: 1}},
				Exemplars: []prompb.Exemplar{{Timestamp: now, Labels: []prompb.Label{{Name: "trace_id", Value: "a"}}}},
			})
		}
		body, err := request.Marshal()
		require.NoError(t, err)
		res, err := http.Post(base+"/api/v1/write", "application/x-protobuf", bytes.NewReader(snappy.Encode(nil, body)))
		require.NoError(t, err)
		text, err := io.ReadAll(res.Body)
		require.NoError(t, err)
		require.NoError(t, res.Body.Close())
		switch res.StatusCode {
		case http.StatusNoContent:
			series += batch
		case http.StatusServiceUnavailable: // The node is flushing.
		default:
			require.Contains(t, string(text), "too many series")
			return series
		}
	}
	require.FailNow(t, "the node has not reached its series limit", "%d series", series)
	return series
}

func TestBackupAtTheSeriesLimit(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "128MiB")
	node := launch(t, t.TempDir(), "--web.enable-admin-api", "--backup.interval=100y")
	base := node.ready(t)
	series := fillToSeriesLimit(t, base)

	for _, flags := range [][]string{{"--if-due"}, {"--self-contained"}} {
		to := t.TempDir()
		_, stderr, code := runCLI(t, append([]string{"backup", "--keep=1", "--to=" + to, "--url=" + base}, flags...)...)
		require.Zero(t, code, "%s\n%s", stderr, node.log)
		stored, err := filepath.Glob(filepath.Join(to, "backup", "*", "index"))
		require.NoError(t, err)
		require.Len(t, stored, 1)
		meta, err := blocks.ReadMeta(filepath.Dir(stored[0]))
		require.NoError(t, err)
		require.GreaterOrEqual(t, meta.Stats.NumSeries, series)
	}
	node.ready(t)
}
