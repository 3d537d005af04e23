// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"archive/tar"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/store"
)

// exportedSeries returns the number of series in the block that an export has sent.
func exportedSeries(t *testing.T, a response) uint64 {
	t.Helper()
	require.Equal(t, http.StatusOK, a.code, a.text)
	for archive := tar.NewReader(strings.NewReader(a.text)); ; {
		h, err := archive.Next()
		require.NoError(t, err)
		if h.Name == "meta.json" {
			var m tsdb.BlockMeta
			require.NoError(t, json.NewDecoder(archive).Decode(&m))
			return m.Stats.NumSeries
		}
	}
}

// The series of a full node leave almost no memory for queries.
func TestExportNeedsNoQueryMemory(t *testing.T) {
	const series = 1000
	b, samples := objstore.NewInMemBucket(), &store.Samples{Exact: true}
	i := newInstance(t, func(c *api.Config) {
		c.Budget = newBudget(t, prometheus.NewRegistry(), 72<<10)
		samples.SampleAndChunkQueryable = c.Exact
		c.Admin.Stored = samples
	})
	end := time.Now().Add(-store.MinBlockAge)
	var all []prompb.TimeSeries
	for n := range series {
		all = append(all, floats(end.Add(-time.Minute), 1, "__name__", "m", "n", fmt.Sprint(n)))
	}
	i.store(t, all...)
	export := fmt.Sprintf("/api/v1/admin/tsdb/export?start=0&end=%d", end.Unix())
	require.EqualValues(t, series, exportedSeries(t, i.get(export)))

	dir, m, err := i.FSM.WriteBlock(t.Context(), tsdb.BlockMeta{MaxTime: end.UnixMilli()})
	require.NoError(t, err)
	uploaded, err := bucket.Upload(t.Context(), b, dir, bucket.Meta{BlockMeta: m}, m.MaxTime)
	require.NoError(t, err)
	sizes, err := uploaded.Sizes(t.Context(), b)
	require.NoError(t, err)
	samples.Catalog = func() (bucket.Catalog, error) {
		return bucket.Catalog{Blocks: []bucket.Block{{Owner: bucket.Foreign, ULID: uploaded.ULID, MaxTime: m.MaxTime, Sizes: sizes}}}, nil
	}
	samples.Store, err = store.Open(store.Options{Bucket: b, Dir: t.TempDir(), Bytes: 16 << 20, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	defer samples.Store.Close()
	require.Equal(t, http.StatusNoContent, i.do(http.MethodPost, "/api/v1/admin/tsdb/delete_series?match[]=m", "").code)
	_, err = i.Propose(t.Context(), entry.EncodeSettings(entry.Settings{ClusterID: "c1", MinVersion: entry.Level, Bucket: true}))
	require.NoError(t, err)
	require.EqualValues(t, series, exportedSeries(t, i.get(export+"&long_term=true")))
}

// A backup asks for all exemplars, and for fewer if the node refuses. The node must notice before it
// has copied them all.
func TestExemplarQueryStopsAtTheMemoryLimit(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Budget = newBudget(t, prometheus.NewRegistry(), 72<<10) })
	now := time.Now()
	for n := range 100 {
		s := floats(now, 1, "__name__", "m", "n", fmt.Sprint(n))
		s.Exemplars = []prompb.Exemplar{{Labels: promLabels("trace_id", "a"), Timestamp: now.UnixMilli()}}
		i.store(t, s)
	}
	a := i.get("/api/v1/query_exemplars?query=m")
	require.Equal(t, http.StatusUnprocessableEntity, a.code, a.text)
	require.Regexp(t, `query needs at least 8\.\d KiB of memory`, a.text, "all exemplars would need 60 KiB")
	require.Equal(t, http.StatusOK, i.get(`/api/v1/query_exemplars?query=m{n="7"}`).code)
}
