// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package buckettest fills and inspects FILESYSTEM buckets in tests that run real processes.
package buckettest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/test/framework/client"
)

// Sidecar describes a block as a Thanos sidecar uploads it.
type Sidecar struct {
	Labels   map[string]string
	From, To int64 // In Unix milliseconds. To is exclusive.
	Series   []prompb.TimeSeries
	// Checksums adds the hashes that Thanos writes only with --hash-func.
	Checksums bool
}

// Upload writes the block into the bucket in dir and returns its ULID.
func (s Sidecar) Upload(t *testing.T, dir string) string {
	t.Helper()
	tmp := t.TempDir()
	w, err := tsdb.NewBlockWriter(slog.New(slog.DiscardHandler), tmp, 4*(s.To-s.From))
	require.NoError(t, err)
	defer w.Close()
	app := w.Appender(t.Context())
	for _, series := range s.Series {
		for _, x := range series.Samples {
			_, err := app.Append(0, series.ToLabels(&labels.ScratchBuilder{}, nil), x.Timestamp, x.Value)
			require.NoError(t, err)
		}
	}
	require.NoError(t, app.Commit())
	id, err := w.Flush(t.Context())
	require.NoError(t, err)

	block := filepath.Join(tmp, id.String())
	require.NoError(t, os.Remove(filepath.Join(block, "tombstones")))
	m, err := readMeta(block)
	require.NoError(t, err)
	require.NoError(t, m.Describe(block))
	m.MinTime, m.MaxTime, m.Thanos.Labels, m.Thanos.Source = s.From, s.To, s.Labels, "sidecar"
	if !s.Checksums {
		for i := range m.Thanos.Files {
			m.Thanos.Files[i].Hash = bucket.Hash{}
		}
	}
	writeJSON(t, filepath.Join(block, "meta.json"), m)
	require.NoError(t, os.CopyFS(filepath.Join(dir, id.String()), os.DirFS(block)))
	return id.String()
}

func readMeta(block string) (m bucket.Meta, err error) {
	text, err := os.ReadFile(filepath.Join(block, "meta.json"))
	if err == nil {
		err = json.Unmarshal(text, &m)
	}
	return m, err
}

func writeJSON(t *testing.T, file string, v any) {
	t.Helper()
	text, err := json.Marshal(v)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(file, text, 0o666))
}

// Add adds series to d in the form in which a cluster with the given external labels returns them.
func Add(d client.Data, external map[string]string, series ...prompb.TimeSeries) {
	for _, s := range series {
		ls := labels.NewBuilder(s.ToLabels(&labels.ScratchBuilder{}, nil))
		for name, value := range external {
			ls.Set(name, value)
		}
		key := client.Key(prompb.FromLabels(ls.Labels(), nil))
		for _, x := range s.Samples {
			d[key] = append(d[key], client.Sample{T: x.Timestamp, Bits: math.Float64bits(x.Value)})
		}
		slices.SortStableFunc(d[key], func(a, b client.Sample) int { return cmp.Compare(a.T, b.T) })
		d[key] = slices.CompactFunc(d[key], func(a, b client.Sample) bool { return a.T == b.T && a.Bits == b.Bits })
	}
}

// ReadBlock reads the float samples of a block with the Prometheus TSDB.
func ReadBlock(ctx context.Context, block string) (all []prompb.TimeSeries, err error) {
	b, err := tsdb.OpenBlock(nil, block, nil, nil)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	q, err := tsdb.NewBlockQuerier(b, math.MinInt64, math.MaxInt64)
	if err != nil {
		return nil, err
	}
	defer q.Close()
	set := q.Select(ctx, true, nil, labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".*"))
	for set.Next() {
		s := prompb.TimeSeries{Labels: prompb.FromLabels(set.At().Labels(), nil)}
		it := set.At().Iterator(nil)
		for it.Next() == chunkenc.ValFloat {
			at, v := it.At()
			s.Samples = append(s.Samples, prompb.Sample{Timestamp: at, Value: v})
		}
		if it.Err() != nil {
			return nil, it.Err()
		}
		all = append(all, s)
	}
	return all, set.Err()
}
