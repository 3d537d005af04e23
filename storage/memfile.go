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
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/memtable"
)

const (
	// A memtable is worth flushing once it has flushSamplesPerSeries samples (two chunks) per
	// series, because the cost of a flush mostly depends on the number of series. With few series,
	// minFlushSamples applies instead.
	flushSamplesPerSeries = 240
	minFlushSamples       = 16 << 20
	// From flushAge on, agedSamplesPerSeries are enough. Flushes that far apart cost little CPU time,
	// and a second chunk would double the memory of a series in the memtable.
	flushAge             = 20 * time.Minute
	agedSamplesPerSeries = 60

	// rewriteBytes is how much of a memtable file is in memory while the file is rewritten.
	rewriteBytes = 2 << 20
)

// SeriesResolver returns the caller's own copy of a label set and a pointer to the caller's Ref for
// that series. The pointer is nil if the caller does not know the series.
type SeriesResolver func(labels.Labels) (labels.Labels, *Ref)

// worthFlushing reports whether a snapshot should flush the memtable to blocks. Otherwise the
// snapshot writes it to a memtable file. Must be called from the apply goroutine.
func (m *memtableTier) worthFlushing() bool {
	series, _ := m.Counts()
	mint, maxt := m.Bounds()
	perSeries := int64(flushSamplesPerSeries)
	if time.Since(m.created) >= flushAge {
		perSeries = agedSamplesPerSeries
	}
	return m.Samples() >= max(perSeries*int64(series), minFlushSamples) || maxt-mint >= partition || len(m.deletes) > 0
}

// writeMemFile creates a memtable file, which holds samples in their in-memory format, in a new
// block directory under dst. write produces its content.
func writeMemFile(ctx context.Context, dst string, write func(context.Context, io.Writer) error, f blocks.Files) (blocks.Files, error) {
	f.ULID = ulid.Make()
	dir := f.Dir(dst)
	if err := os.Mkdir(dir, 0o777); err != nil {
		return f, err
	}
	file, err := durable.Create(filepath.Join(dir, blocks.MemtableName))
	if err != nil {
		return f, err
	}
	defer file.Discard()
	sum := crc32.New(durable.Castagnoli)
	if err := write(ctx, io.MultiWriter(file, sum)); err != nil {
		return f, err
	}
	size, err := file.Seek(0, io.SeekCurrent)
	f.Files = []blocks.File{{Path: blocks.MemtableName, Size: size, CRC32C: sum.Sum32()}}
	return f, errors.Join(err, file.Close())
}

// readMemFile loads a memtable file. The file has no internal checksums that later reads could
// verify, so its checksum is verified once, before this call.
func readMemFile(under string, f blocks.Files, o memtable.ReadOptions) (*memtable.Table, error) {
	file, err := os.Open(filepath.Join(f.Dir(under), blocks.MemtableName))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	t, err := memtable.ReadWithOptions(file, f.Files[0].Size, o)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.Dir(under), err)
	}
	return t, nil
}

// restoreRefs fills in the caller's Ref for each series that the caller knows, so that appends to a
// loaded memtable can continue. Must be called from the apply goroutine.
func (m *memtableTier) restoreRefs(known SeriesResolver) {
	m.Share(func(ref storage.SeriesRef, ls labels.Labels) labels.Labels {
		if own, r := known(ls); r != nil {
			*r = Ref{m.gen, uint32(ref)}
			return own
		}
		m.refsForgotten = true
		return ls
	})
}

// CopyMemtable copies the memtable file f from the directory src to a new block in the directory
// dst, omitting the samples that dels delete. The copy has labels instead of series IDs; see
// memtable.ReadOptions.LabelsOf. The directory entries in dst are not synced.
func CopyMemtable(
	ctx context.Context, src, dst string, f blocks.Files, dels []Deletion, labelsOf func(uint64) (labels.Labels, error),
) (blocks.Files, error) {
	dels = overlappingDeletes(dels, f.MinTime, f.MaxTime-1)
	return writeMemFile(ctx, dst, func(ctx context.Context, w io.Writer) error {
		write := (*memtable.Mark).Write
		copyPart := func(t *memtable.Table) (err error) {
			if len(dels) > 0 {
				if t, err = withoutDeleted(ctx, t, dels); err != nil {
					return err
				}
			}
			err = write(t.Mark(), ctx, w)
			write = (*memtable.Mark).AppendTo
			return err
		}
		last, err := readMemFile(src, f, memtable.ReadOptions{LabelsOf: labelsOf, MaxBytes: rewriteBytes, Spill: copyPart})
		if err != nil {
			return err
		}
		return copyPart(last)
	}, f)
}

// withoutDeleted returns a copy of t without the samples that dels delete.
func withoutDeleted(ctx context.Context, t *memtable.Table, dels []Deletion) (*memtable.Table, error) {
	mint, maxt := t.Bounds()
	x := tier{r: t.Reader(mint, maxt), mint: mint, maxt: maxt, deletes: dels, hasDeletes: true}
	r, err := x.open()
	if err != nil {
		return nil, err
	}
	defer r.Close()
	kept := memtable.New()
	kept.LimitAppenders(rewriteBytes)
	all := labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")
	set := x.source(r, mint, maxt).Select(ctx, mint, maxt, all)
	var it chunkenc.Iterator
	for set.Next() {
		ref := storage.SeriesRef(0)
		it = set.At().Iterator(it)
		for vt := it.Next(); vt != chunkenc.ValNone; vt = it.Next() {
			if ref == 0 {
				ref = kept.Add(set.At().Labels())
			}
			kept.Append(ref, memtable.Sample(SampleAt(it, vt)))
		}
		// Commit each series, because uncommitted samples are not compressed.
		if err := errors.Join(it.Err(), kept.Commit()); err != nil {
			return nil, err
		}
	}
	return kept, set.Err()
}
