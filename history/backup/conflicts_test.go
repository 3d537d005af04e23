// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"encoding/json"
	"io"
	"math"
	"net/http"
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

func TestRestoreLeavesOutAConflictingBatch(t *testing.T) {
	lowerLimit(t, &importLimit, BatchSize{Count: 1, Bytes: imports.BatchBytes})
	s, target := newSource(t, samples{"orders": {1, 2}}, samples{"other": {121}}), newCluster(t, "new", "eu")
	s.RuleGroups = []rulestore.Group{{ID: rulestore.ID{Namespace: "staging", Name: "alerts"}}}
	s.withExemplars(s.backUp(s.bucket), samples{"orders": {1}})
	target.imported = []string{samples{"orders": {1}}.writeWith(t, 0, 0.5)}
	requests := 0
	target.intercept = func(w http.ResponseWriter, r *http.Request) bool {
		if filepath.Base(r.URL.Path) != "import" || r.URL.Query().Has("accept_gaps") {
			return false
		}
		requests++
		if requests > 1 {
			return false
		}
		_, _ = io.Copy(io.Discard, r.Body)
		w.WriteHeader(http.StatusBadRequest)
		assert.NoError(t, json.NewEncoder(w).Encode(map[string]string{"error": "import rejected: " + imports.ErrOtherHistory.Error()}))
		return true
	}
	exemplars := target.recordExemplars()
	require.ErrorContains(t, target.restore(s.bucket, Restore{}), imports.ErrOtherHistory.Error())
	require.Equal(t, "orders other", target.restored(), "only the second batch is imported")
	require.Empty(t, exemplars)
	require.Empty(t, target.RuleGroups)

	target.dropImports = true // Like a server, the fake then keeps the earlier value.
	target.imported = append(target.imported, samples{"orders": {2}}.write(t, 0))
	finished := func(r Result) { require.Contains(t, causes(r.Gaps), "other values for 1 sample") }
	require.NoError(t, target.restore(s.bucket, Restore{AcceptGaps: true, Finished: finished}))
	require.Len(t, exemplars, 1)
	require.Len(t, target.RuleGroups, 1)
}

// Earlier releases have imported histograms that the target refuses.
func TestRestoreLeavesOutInvalidHistograms(t *testing.T) {
	row := promql.Series{
		Metric: labels.FromStrings("__name__", "m"), Floats: []promql.FPoint{{T: minute}},
		Histograms: []promql.HPoint{{T: 2 * minute, H: &histogram.FloatHistogram{ZeroThreshold: math.NaN()}}},
	}
	dir := filepath.Join(t.TempDir(), "block")
	_, err := blocks.Write(t.Context(), dir, tsdb.BlockMeta{MaxTime: compaction.Partition}, func() storage.SeriesSet {
		return &oneSeries{series: promql.NewStorageSeries(row), SeriesSet: storage.EmptySeriesSet()}
	})
	require.NoError(t, err)
	s, target := newSource(t, nil), newCluster(t, "new", "eu")
	s.intercept = func(w http.ResponseWriter, r *http.Request) bool {
		isExport := filepath.Base(r.URL.Path) == "export"
		if isExport {
			assert.NoError(t, client.Pack(w, dir))
		}
		return isExport
	}
	require.NoError(t, verifyBackup(t, s.bucket, s.backUp(s.bucket)))
	for range 2 {
		require.ErrorContains(t, target.restore(s.bucket, Restore{}), "zero threshold")
	}
	s.requireRestored(samples{"m": {1}}, Restore{AcceptGaps: true})
}
