// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package buckettest

import (
	"fmt"
	"log/slog"
	"math"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// WritePrometheusDir makes dir the data directory of a Prometheus that has scraped the metrics
// "both" and own for the last six hours, at the given second of each minute. It adds the samples to
// all.
func WritePrometheusDir(t *testing.T, dir string, second int64, own string, all client.Data) {
	t.Helper()
	WritePrometheusDirUntil(t, dir, time.Now(), second, own, all)
}

// WritePrometheusDirUntil is like WritePrometheusDir for the six hours before end.
func WritePrometheusDirUntil(t *testing.T, dir string, end time.Time, second int64, own string, all client.Data) {
	t.Helper()
	o := tsdb.DefaultOptions()
	o.NoLockfile = true
	db, err := tsdb.Open(dir, slog.New(slog.DiscardHandler), nil, o, nil)
	require.NoError(t, err)
	db.DisableCompactions()
	end = end.Truncate(time.Minute)
	for at := end.Add(-6 * time.Hour); at.Before(end); at = at.Add(time.Minute) {
		a := db.Appender(t.Context())
		ms := at.UnixMilli() + second*1000
		for _, name := range []string{"both", own} {
			_, err := a.Append(0, labels.FromStrings("__name__", name), ms, float64(ms))
			require.NoError(t, err)
			key := fmt.Sprintf("{__name__=%q}", name)
			all[key] = append(all[key], client.Sample{T: ms, Bits: math.Float64bits(float64(ms))})
		}
		require.NoError(t, a.Commit())
	}
	require.NoError(t, db.Compact(t.Context()))
	require.NoError(t, db.Close())
}
