// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package power_test

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/test/framework/client"
)

const samplesPerSeries = 10

// model sends the deletes and imports, which a ledger cannot record, and tracks their possible
// outcomes. A request that was not acknowledged may take effect or not, but never in part. Safe for
// concurrent use.
type model struct {
	t *testing.T

	mu       sync.Mutex
	count    int
	outcomes map[string][][]client.Sample // The permitted contents of each series.
}

func newModel(t *testing.T) *model { return &model{t: t, outcomes: map[string][][]client.Sample{}} }

// newSeries returns a series that has not been used before, and its samples as a read returns them.
func (m *model) newSeries(kind string, start time.Time) (s prompb.TimeSeries, samples []client.Sample) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.count++
	s.Labels = client.Labels("__name__", fmt.Sprint(kind, "_", m.count), "run", "power")
	for i := range int64(samplesPerSeries) {
		at := start.UnixMilli() + i
		s.Samples = append(s.Samples, prompb.Sample{Timestamp: at, Value: float64(at)})
		samples = append(samples, client.Sample{T: at, Bits: math.Float64bits(float64(at))})
	}
	return s, samples
}

// record stores the result of a request that changes the samples of s from before to after.
func (m *model) record(s prompb.TimeSeries, before, after []client.Sample, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	permitted := [][]client.Sample{after}
	if err != nil {
		permitted = append(permitted, before)
	}
	m.outcomes[client.Key(s.Labels)] = permitted
}

// writeAndDelete writes a series and deletes its newer half. It reports whether both succeeded.
func (m *model) writeAndDelete(ctx context.Context, c *client.Client) bool {
	s, samples := m.newSeries("deleted", time.Now())
	err := c.Write(ctx, []prompb.TimeSeries{s})
	m.record(s, nil, samples, err)
	if err != nil {
		return false
	}
	const half = samplesPerSeries / 2
	err = c.Delete(ctx, url.Values{"match[]": {s.Labels[0].Value}, "start": {client.Seconds(samples[half].T)}})
	m.record(s, samples, samples[:half], err)
	return err == nil
}

// importBlock imports a series that is old enough for the leader to upload it at once.
func (m *model) importBlock(ctx context.Context, c *client.Client) {
	s, samples := m.newSeries("imported", time.Now().Add(-6*time.Hour))
	archive, err := blockArchive(ctx, m.t.TempDir(), s)
	if err != nil {
		if ctx.Err() == nil {
			m.t.Error(err)
		}
		return
	}
	resp, err := c.Do(ctx, http.MethodPost, "/api/v1/admin/tsdb/import", nil, archive)
	if err == nil {
		err = resp.Err()
	}
	m.record(s, nil, samples, err)
}

// blockArchive writes s as a block into dir, and returns the block as a tar archive.
func blockArchive(ctx context.Context, dir string, s prompb.TimeSeries) ([]byte, error) {
	meta := tsdb.BlockMeta{MinTime: s.Samples[0].Timestamp, MaxTime: s.Samples[len(s.Samples)-1].Timestamp + 1}
	_, err := blocks.Write(ctx, dir, meta, func() storage.SeriesSet {
		return remote.FromQueryResult(true, &prompb.QueryResult{Timeseries: []*prompb.TimeSeries{&s}})
	})
	if err != nil {
		return nil, err
	}
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	err = errors.Join(w.AddFS(os.DirFS(dir)), w.Close())
	return archive.Bytes(), err
}

// checkAndRemove checks the model's series in the data of a node, and removes them from data.
func (m *model) checkAndRemove(node string, data client.Data) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for key, permitted := range m.outcomes {
		found := slices.ContainsFunc(permitted, func(want []client.Sample) bool { return slices.Equal(want, data[key]) })
		require.True(m.t, found, "%s has %s %v, want one of %v", node, key, data[key], permitted)
		delete(data, key)
	}
}
