// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
)

func TestProbesCostNothingPerSegment(t *testing.T) {
	const segments = 20
	files, err := bucket.OpenPath(t.TempDir())
	require.NoError(t, err)
	b := bucket.Block{ULID: ulid.MustNew(1, nil), MaxTime: hour, Sizes: []int64{1}}
	put := func(name, text string) {
		require.NoError(t, files.Upload(t.Context(), b.ULID.String()+"/"+name, strings.NewReader(text)))
	}
	m := bucket.Meta{Thanos: bucket.Thanos{Files: []bucket.File{{Path: bucket.IndexFile, Size: 1}}}}
	put(bucket.IndexFile, "x")
	for n := 1; n <= segments; n++ {
		put(bucket.SegmentFile(n), "x")
		b.Sizes, m.Thanos.Files = append(b.Sizes, 1), append(m.Thanos.Files, bucket.File{Path: bucket.SegmentFile(n), Size: 1})
	}
	m.ULID = b.ULID
	meta, err := json.Marshal(m)
	require.NoError(t, err)
	put("meta.json", string(meta))

	p := prober{wanted: func(*bucket.Meta) bool { return true }}
	probe := func() (_ *observation, cost string) {
		registry := prometheus.NewRegistry()
		p.store = objstore.WrapWithMetrics(files, registry, "")
		p.previous = p.probeAll(t.Context(), []ulid.ULID{b.ULID})
		require.NoError(t, p.previous[b.ULID].err)
		families, err := registry.Gather()
		require.NoError(t, err)
		sums := map[string]float64{}
		for _, f := range families {
			for _, x := range f.GetMetric() {
				sums[f.GetName()] += x.GetCounter().GetValue()
			}
		}
		return p.previous[b.ULID], fmt.Sprint(sums["objstore_bucket_operations_total"], " requests, ",
			sums["objstore_bucket_operation_fetched_bytes_total"], " bytes")
	}
	_, cost := probe()
	require.Equal(t, fmt.Sprintf("4 requests, %d bytes", len(meta)), cost, "a replacement cluster")
	p.catalog.Blocks, p.previous = []bucket.Block{b}, nil
	_, cost = probe()
	require.Equal(t, fmt.Sprintf("4 requests, %d bytes", len(meta)), cost, "a new leader")
	o, cost := probe()
	require.Equal(t, "2 requests, 1 bytes", cost, "an idle hour")
	require.Equal(t, bucket.Healthy, o.health())

	for _, x := range []struct {
		name, text, original string
		noticed              func(*observation) bool
	}{
		{bucket.SegmentFile(segments), "xx", "x", func(o *observation) bool { return o.broken != nil }},
		{"meta.json", "{", string(meta), func(o *observation) bool { return o.badMeta != nil }},
		{"no-compact-mark.json", "{}", "", func(o *observation) bool { return o.noCompact }},
		{"deletion-mark.json", "{}", "", func(o *observation) bool { return o.mark != nil }},
	} {
		put(x.name, x.text)
		o, _ = probe()
		require.True(t, x.noticed(o), x.name)
		put(x.name, x.original)
		if x.original == "" {
			require.NoError(t, files.Delete(t.Context(), b.ULID.String()+"/"+x.name))
		}
		o, _ = probe()
		require.False(t, x.noticed(o), x.name)
	}
}
