// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
)

// All times in this test are in hours.
func TestCompactions(t *testing.T) {
	const scope = bucket.Scope(7)
	type option = func(*bucket.Block)
	var written int64
	block := func(from, to int64, options ...option) bucket.Block {
		b := bucket.Block{MinTime: from * hour, MaxTime: to * hour, Owner: bucket.Own, Scope: scope, Sizes: []int64{1, 9}}
		written++
		b.ULID, b.Written = ulid.ULID{byte(written)}, written
		for _, o := range options {
			o(&b)
		}
		return b
	}
	var (
		masked    = func(b *bucket.Block) { b.Masked = true }
		foreign   = func(b *bucket.Block) { b.Owner = bucket.Foreign }
		adopted   = func(b *bucket.Block) { b.Owner = bucket.Adopted }
		relabeled = func(b *bucket.Block) { b.Scope++ }
		imported  = func(b *bucket.Block) { b.Imported = true }
		noCompact = func(b *bucket.Block) { b.NoCompact = true }
		corrupt   = func(b *bucket.Block) { b.Health = bucket.Corrupt }
		large     = func(b *bucket.Block) { b.Sizes[1] = 400 }
		hugeIndex = func(b *bucket.Block) { b.Sizes[0] = 2 << 30 }
		huge      = func(b *bucket.Block) { b.Sizes[1] = 6 << 30 }
		noMeta    = func(b *bucket.Block) { b.Health = bucket.NoMeta }
	)
	type blocks = []bucket.Block
	for name, x := range map[string]struct {
		blocks blocks
		dirty  bucket.Ranges
		until  int64
		want   string // The resulting spans, each as from-to:inputs.
	}{
		"unfinished window":     {blocks{block(48, 50), block(50, 52)}, nil, 52, ""},
		"finished window":       {blocks{block(48, 50), block(50, 52), block(94, 96)}, nil, 96, "48-96:3"},
		"overlap":               {blocks{block(48, 50), block(48, 50), block(50, 52)}, nil, 52, "48-50:2"},
		"block of many windows": {blocks{block(0, 336), block(336, 338), block(338, 340)}, nil, 384, "336-384:2"},
		"block across two":      {blocks{block(40, 60), block(60, 62), block(62, 64, masked)}, nil, 96, "48-96:2 62-64:1"},
		"lost meta.json":        {blocks{block(48, 96, noMeta)}, nil, 96, "48-96:1"},
		"foreign":               {blocks{block(48, 50, foreign, masked), block(50, 52, foreign), block(50, 52)}, nil, 96, ""},
		"other labels":          {blocks{block(48, 50, relabeled, masked), block(50, 52, relabeled)}, nil, 96, ""},
		"adopted only singly":   {blocks{block(48, 50, adopted, masked), block(48, 50, adopted), block(48, 50)}, nil, 96, "48-50:1"},
		"excluded inputs": {blocks{
			block(48, 50, noCompact, masked), block(50, 52, corrupt), block(52, 54), block(54, 56),
		}, nil, 96, "48-96:2"},
		"small beside large":      {blocks{block(48, 96, large), block(48, 96, imported)}, nil, 96, ""},
		"small among themselves":  {blocks{block(48, 96, large), block(48, 50), block(50, 52)}, nil, 96, "48-52:2"},
		"small around large":      {blocks{block(48, 50), block(48, 96, large), block(48, 50)}, nil, 96, ""},
		"import across uploads":   {blocks{block(48, 50, large), block(48, 52, imported), block(50, 52, large)}, nil, 52, ""},
		"index limit":             {blocks{block(48, 50, hugeIndex), block(50, 52, hugeIndex)}, nil, 96, ""},
		"size limit":              {blocks{block(48, 50, huge), block(50, 52, huge)}, nil, 96, ""},
		"upload pending":          {blocks{block(48, 50), block(50, 52)}, bucket.Ranges{{From: 60 * hour, To: 62 * hour}}, 96, ""},
		"import ahead of uploads": {blocks{block(48, 50), block(48, 54, imported)}, nil, 50, ""},
	} {
		c := bucket.Catalog{Blocks: x.blocks, State: bucket.State{Dirty: x.dirty}}
		var have []string
		for _, s := range (planner{c, scope, x.until * hour, 10 << 30, func(bucket.Block) int64 { return 0 }}).spans() {
			have = append(have, fmt.Sprintf("%d-%d:%d", s.from/hour, s.to/hour, len(s.blocks)))
		}
		require.Equal(t, x.want, strings.Join(have, " "), name)
	}
}

// A listing can see a block while its upload is interrupted. A later compaction must still name it
// as a source, or Thanos would keep serving it.
func TestSourcesIncludeAResumedUpload(t *testing.T) {
	id, store := ulid.MustNew(1, nil), objstore.NewInMemBucket()
	meta := fmt.Sprintf(`{"ulid":%q,"minTime":0,"maxTime":1,"version":1,"thanos":{"labels":{"a":"b"}}}`, id)
	require.NoError(t, store.Upload(t.Context(), id.String()+"/meta.json", strings.NewReader(meta)))
	l := &leader{store: store, listing: listingState{seen: map[ulid.ULID]*observation{id: {}}}}
	metas, err := l.loadMetas(t.Context(), []bucket.Block{{ULID: id}})
	require.NoError(t, err)
	require.Len(t, metas, 1)
}

// With ten million series, each two-hour index has over a gigabyte, but its tables are small.
func TestLargeIndexesMergeInFewRounds(t *testing.T) {
	const seriesBytes, refBytes, chunkBytes = 1000 << 20, 100 << 20, 5600 << 20
	uploadsPerSample := func(tableBytes int64) (_ float64, lookups int) {
		var written, hours int64
		block := func(from, to int64) bucket.Block {
			n := (to - from) / (2 * hour)
			written, hours = written+1, hours+2*n
			return bucket.Block{
				ULID: ulid.ULID{byte(written)}, MinTime: from, MaxTime: to, Owner: bucket.Own, Written: from + 1,
				Sizes: []int64{seriesBytes + n*refBytes, n * chunkBytes},
			}
		}
		p := planner{until: compactionWindow, maxBytes: 200 << 30, tableBytes: func(bucket.Block) int64 { lookups++; return tableBytes }}
		for from := int64(0); from < compactionWindow; from += 2 * hour {
			p.catalog.Blocks = append(p.catalog.Blocks, block(from, from+2*hour))
		}
		for spans := p.spans(); len(spans) > 0; spans = p.spans() {
			x := spans[0]
			rest := slices.DeleteFunc(p.catalog.Blocks, func(b bucket.Block) bool { return b.Overlaps(x.from, x.to-1) })
			p.catalog.Blocks, lookups = append(rest, block(x.from, x.to)), 0
		}
		return float64(hours) / 48, lookups
	}
	unknown, _ := uploadsPerSample(0)
	known, lookupsWhenSettled := uploadsPerSample(50 << 20)
	t.Logf("uploads per sample: %.1f without the table sizes, %.1f with them", unknown, known)
	require.Greater(t, unknown, 4.0)
	require.LessOrEqual(t, known, 3.0)
	require.Zero(t, lookupsWhenSettled)
}

func TestLargeIndexIsRewrittenInOnePiece(t *testing.T) {
	b := bucket.Block{MaxTime: compactionWindow, Sizes: []int64{4 << 30, 100 << 30}}
	r, _ := builder{maxTableBytes: 50 << 20}.fittingPrefix(b, window, 1<<40)
	require.Equal(t, window, r)
	r, _ = builder{}.fittingPrefix(b, window, 1<<40)
	require.Less(t, r.To, window.To)
}
