// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockfile_test

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/common/promslog"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/fileutil"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

const numSeries = 3000

// writeBlock lets TSDB write a block with postings lists of many lengths, and with tables and a symbol
// that are larger than the buffer of a scan.
func writeBlock(t *testing.T) string {
	t.Helper()
	var all []storage.Series
	for i := range numSeries {
		b := labels.NewBuilder(labels.FromStrings("__name__", fmt.Sprint("m", i%7), "id", fmt.Sprintf("%040d", i), "job", "x"))
		b.Set("size", fmt.Sprint(int(float64(i*i)/1e5)))
		if i == 5 {
			b.Set("long", strings.Repeat("x", 200_000))
		}
		all = append(all, storage.NewListSeries(b.Labels(), chunks.GenerateSamples(0, 1+i%300/299*400)))
	}
	dir, err := tsdb.CreateBlock(all, t.TempDir(), 0, promslog.NewNopLogger())
	require.NoError(t, err)
	return dir
}

func open(t *testing.T, dir string) (tsdb.IndexReader, tsdb.ChunkReader) {
	t.Helper()
	b, err := blockfile.Open(dir)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	return readersOf(t, b)
}

func readersOf(t *testing.T, b tsdb.BlockReader) (tsdb.IndexReader, tsdb.ChunkReader) {
	t.Helper()
	ir, err := b.Index()
	require.NoError(t, err)
	cr, err := b.Chunks()
	require.NoError(t, err)
	t.Cleanup(func() { _, _ = ir.Close(), cr.Close() })
	return ir, cr
}

// describe returns the results of all kinds of reads of an index.
func describe(t *testing.T, ir tsdb.IndexReader) (out []string) {
	t.Helper()
	ctx, rng := t.Context(), rand.New(rand.NewPCG(1, 2))
	add := func(result any, err error) {
		require.NoError(t, err)
		out = append(out, fmt.Sprint(result))
	}
	for symbols := ir.Symbols(); symbols.Next(); {
		add(symbols.At(), symbols.Err())
	}
	names, err := ir.LabelNames(ctx)
	add(names, err)
	for _, name := range append(names, "absent") {
		values, err := ir.SortedLabelValues(ctx, name, nil)
		add(values, err)
		add(ir.SortedLabelValues(ctx, name, &storage.LabelHints{Limit: 33, LimitSmallest: true}))
		add(index.ExpandPostings(ir.PostingsForAllLabelValues(ctx, name)))
		add(index.ExpandPostings(ir.PostingsForLabelMatching(ctx, name, func(v string) bool { return strings.HasSuffix(v, "1") })))
		values = append(values, "0", "zzz")
		for range 100 {
			wanted := []string{values[rng.IntN(len(values))], values[rng.IntN(len(values))], values[rng.IntN(len(values))] + "0"}
			p, err := ir.Postings(ctx, name, wanted[:1+rng.IntN(3)]...)
			require.NoError(t, err)
			for p.Next() && p.Seek(p.At()+storage.SeriesRef(rng.IntN(1<<rng.IntN(15)))) {
				add(p.At(), nil)
			}
			require.NoError(t, p.Err())
		}
	}
	name, value := index.AllPostingsKey()
	all, err := ir.Postings(ctx, name, value)
	require.NoError(t, err)
	var b labels.ScratchBuilder
	var metas []chunks.Meta
	for all.Next() {
		require.NoError(t, ir.Series(all.At(), &b, &metas))
		add([]any{b.Labels(), metas}, nil)
	}
	return out
}

func TestReadsMatchTSDB(t *testing.T) {
	dir := writeBlock(t)
	stock, err := tsdb.OpenBlock(nil, dir, nil, nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, stock.Close()) })
	wantIndex, wantChunks := readersOf(t, stock)
	gotIndex, gotChunks := open(t, dir)
	require.Equal(t, describe(t, wantIndex), describe(t, gotIndex))

	m := labels.MustNewMatcher(labels.MatchEqual, "__name__", "m5")
	for _, read := range []func(tsdb.IndexReader) (any, error){
		func(r tsdb.IndexReader) (any, error) { return r.LabelNames(t.Context(), m) },
		func(r tsdb.IndexReader) (any, error) { return r.SortedLabelValues(t.Context(), "size", nil, m) },
		func(r tsdb.IndexReader) (any, error) {
			return index.ExpandPostings(r.ShardedPostings(tsdb.AllSortedPostings(t.Context(), r), 1, 3))
		},
	} {
		want, err := read(wantIndex)
		require.NoError(t, err)
		got, err := read(gotIndex)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	var metas []chunks.Meta
	for all := tsdb.AllSortedPostings(t.Context(), gotIndex); all.Next(); {
		require.NoError(t, gotIndex.Series(all.At(), &labels.ScratchBuilder{}, &metas))
		want, _, err := wantChunks.ChunkOrIterable(metas[len(metas)-1])
		require.NoError(t, err)
		got, _, err := gotChunks.ChunkOrIterable(metas[len(metas)-1])
		require.NoError(t, err)
		require.Equal(t, want.Bytes(), got.Bytes())
	}
}

// indexV1 returns an index of format version 1, with one series for each value of the label "a".
func indexV1(values []string) []byte {
	file := append(binary.BigEndian.AppendUint32(nil, index.MagicIndex), index.FormatV1)
	summed := func(body []byte) []byte {
		return binary.BigEndian.AppendUint32(body, crc32.Checksum(body, durable.Castagnoli))
	}
	addRecord := func(body []byte) {
		file = append(binary.BigEndian.AppendUint32(file, uint32(len(body))), summed(body)...)
	}
	var symbols, table, toc encoding.Encbuf
	refs := map[string]int{}
	symbols.PutBE32int(len(values) + 1)
	for _, s := range append([]string{"a"}, values...) {
		refs[s] = index.HeaderLen + 4 + symbols.Len()
		symbols.PutUvarintStr(s)
	}
	addRecord(symbols.B)
	firstSeries := len(file)
	var series []uint32
	for _, v := range values {
		series = append(series, uint32(len(file)))
		var e encoding.Encbuf
		for _, n := range []int{1, refs["a"], refs[v], 1, 2, 3, 8} { // One label and one chunk.
			e.PutUvarint(n)
		}
		file = append(binary.AppendUvarint(file, uint64(e.Len())), summed(e.B)...)
	}
	addList := func(name, value string, refs ...uint32) {
		table.PutUvarint(2)
		table.PutUvarintStr(name)
		table.PutUvarintStr(value)
		table.PutUvarint(len(file))
		list, _ := binary.Append(nil, binary.BigEndian, append([]uint32{uint32(len(refs))}, refs...))
		addRecord(list)
	}
	table.PutBE32int(len(values) + 1)
	for i, v := range slices.Backward(values) { // The table is not sorted.
		addList("a", v, series[i])
	}
	addList("", "", series...)
	for _, offset := range []int{index.HeaderLen, firstSeries, 0, 0, 0, len(file)} {
		toc.PutBE64(uint64(offset))
	}
	addRecord(table.B)
	return append(file, summed(toc.B)...)
}

func TestIndexV1MatchesTSDB(t *testing.T) {
	var values []string
	for i := range 100 {
		values = append(values, fmt.Sprintf("v%03d", i))
	}
	name := filepath.Join(t.TempDir(), "index")
	require.NoError(t, os.WriteFile(name, indexV1(values), 0o644))
	want, err := index.NewFileReader(name, index.DecodePostingsRaw)
	require.NoError(t, err)
	defer want.Close()
	file, err := fileutil.OpenMapped(name)
	require.NoError(t, err)
	defer file.Close()
	got, err := blockfile.NewIndex(file, blockfile.IndexOptions{OnError: func(err error) error { return err }})
	require.NoError(t, err)
	require.Equal(t, describe(t, want), describe(t, got))
}

// A long query or a compaction uses a list long after it has verified it.
func TestListThatChangesWhileItIsRead(t *testing.T) {
	dir := writeBlock(t)
	ir, _ := open(t, dir)
	want, err := index.ExpandPostings(tsdb.AllSortedPostings(t.Context(), ir))
	require.NoError(t, err)
	p := tsdb.AllSortedPostings(t.Context(), ir)
	require.True(t, p.Next())

	name := filepath.Join(dir, "index")
	content, err := os.ReadFile(name)
	require.NoError(t, err)
	toc, err := blockfile.ParseTOC(content[len(content)-blockfile.TOCSize:])
	require.NoError(t, err)
	file, err := os.OpenFile(name, os.O_WRONLY, 0)
	require.NoError(t, err)
	defer file.Close()
	at := toc.Postings + 2*numSeries // The middle of the first list.
	_, err = file.WriteAt([]byte{content[at] ^ 1}, int64(at))
	require.NoError(t, err)

	for i := 1; p.Next(); i++ {
		require.Equal(t, want[i], p.At())
	}
	require.ErrorIs(t, p.Err(), blockfile.ErrChanged)
}

// A truncation makes the kernel send SIGBUS, as a bad sector does.
func TestResultsOutliveTheirPages(t *testing.T) {
	dir := writeBlock(t)
	ir, cr := open(t, dir)
	p := tsdb.AllSortedPostings(t.Context(), ir)
	require.True(t, p.Next())
	var b labels.ScratchBuilder
	var metas []chunks.Meta
	require.NoError(t, ir.Series(p.At(), &b, &metas))
	chunk, _, err := cr.ChunkOrIterable(metas[0])
	require.NoError(t, err)
	values, err := ir.LabelValues(t.Context(), "job", nil)
	require.NoError(t, err)
	require.NoError(t, os.Truncate(filepath.Join(dir, "index"), 0))
	require.NoError(t, os.Truncate(filepath.Join(dir, "chunks", "000001"), 0))

	require.Equal(t, "m0", b.Labels().Get("__name__"))
	require.Equal(t, 1, chunk.NumSamples())
	require.Equal(t, []string{"x"}, values)
	_, err = index.ExpandPostings(p)
	require.ErrorIs(t, err, fileutil.ErrFault)
	_, _, err = cr.ChunkOrIterable(metas[0])
	require.ErrorIs(t, err, fileutil.ErrFault)
	require.ErrorContains(t, err, dir)
}
