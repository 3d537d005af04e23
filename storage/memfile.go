// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/mem"
)

const (
	// ripeSamples of each series make a memtable worth a flush, which costs most for the series: two chunks. For few series
	// it takes leastRipe.
	ripeSamples = 240
	leastRipe   = 12 << 20
)

// Known returns the labels of a series as the caller has them, and where the caller keeps its Ref; nil if it does not know the series.
type Known func(labels.Labels) (labels.Labels, *Ref)

// ripe tells whether it is time to flush the memtable. Until then a snapshot writes it as it is. Applier only.
func (m *memtable) ripe() bool {
	series, _ := m.Counts()
	mint, maxt := m.Bounds()
	return m.Samples() >= max(ripeSamples*int64(series), leastRipe) || maxt-mint >= partition || len(m.dels) > 0
}

// writeMemFile puts a block below dst that has the samples of m in memory's own form.
func writeMemFile(ctx context.Context, dst string, m *mem.Mark, f blocks.Files) (blocks.Files, error) {
	f.ULID = ulid.Make()
	dir := f.Dir(dst)
	if err := os.Mkdir(dir, 0o777); err != nil {
		return f, err
	}
	file, err := os.Create(filepath.Join(dir, blocks.MemtableName))
	if err != nil {
		return f, err
	}
	defer file.Close()
	sum := crc32.New(durable.Castagnoli)
	if err := m.Write(ctx, io.MultiWriter(file, sum)); err != nil {
		return f, err
	}
	size, err := file.Seek(0, io.SeekCurrent)
	f.Files = []blocks.File{{Path: blocks.MemtableName, Size: size, CRC32C: sum.Sum32()}}
	return f, err
}

// readMemFile returns the samples of such a block. They do not stay in the file: its bytes are compared with their checksum once,
// before, and it has none that a later read could look at.
func readMemFile(under string, f blocks.Files) (*mem.Table, error) {
	file, err := os.Open(filepath.Join(f.Dir(under), blocks.MemtableName))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	t, err := mem.Read(file, f.Files[0].Size)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.Dir(under), err)
	}
	return t, nil
}

// introduce gives the caller a Ref of each series that it knows, so that the memtable can go on. Applier only.
func (m *memtable) introduce(known Known) {
	m.Share(func(ref storage.SeriesRef, ls labels.Labels) labels.Labels {
		if own, r := known(ls); r != nil {
			*r = Ref{m.gen, uint32(ref)}
			return own
		}
		m.forgotten = true
		return ls
	})
}

// deleteFromMemFile puts the block without what the deletes hit below dst.
func deleteFromMemFile(ctx context.Context, f blocks.Files, src, dst string, dels []Deletion) (blocks.Files, error) {
	t, err := readMemFile(src, f)
	if err != nil {
		return blocks.Files{}, err
	}
	mint, maxt := t.Bounds()
	x := tier{r: t.Reader(mint, maxt), mint: mint, maxt: maxt, dels: dels, gaps: true}
	r, err := x.open()
	if err != nil {
		return blocks.Files{}, err
	}
	defer r.Close()
	left := mem.New()
	all := labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")
	set := x.source(r, mint, maxt).Select(ctx, mint, maxt, all)
	var it chunkenc.Iterator
	for set.Next() {
		ref := storage.SeriesRef(0)
		it = set.At().Iterator(it)
		for vt := it.Next(); vt != chunkenc.ValNone; vt = it.Next() {
			if ref == 0 {
				ref = left.Add(set.At().Labels())
			}
			left.Append(ref, mem.Sample(SampleAt(it, vt)))
		}
		if err := it.Err(); err != nil {
			return blocks.Files{}, err
		}
	}
	if err := errors.Join(set.Err(), left.Commit()); err != nil {
		return blocks.Files{}, err
	}
	return writeMemFile(ctx, dst, left.Mark(), f)
}
