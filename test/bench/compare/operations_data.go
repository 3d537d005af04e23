// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/storage/blocks"
)

const (
	randomInterval  = 15 * time.Second
	samplesPerChunk = 120
	// randomSeriesBytes is slightly less than the size of one series in a block.
	randomSeriesBytes = 3650
)

func randomSeries(i int) labels.Labels {
	return labels.FromStrings("__name__", "random", "series", fmt.Sprintf("%08d", i))
}

// writeRandomBlock writes a block of two hours below parent. All its series have the same
// incompressible values, so the chunks are encoded only once.
func writeRandomBlock(ctx context.Context, parent string, start time.Time, series int) (dir string, samples int64, err error) {
	m := tsdb.BlockMeta{ULID: ulid.Make(), Version: 1, MinTime: start.UnixMilli(), MaxTime: start.Add(blockSpan).UnixMilli()}
	m.Compaction = tsdb.BlockMetaCompaction{Level: 1, Sources: []ulid.ULID{m.ULID}}
	row, err := randomChunks(m.MinTime, m.MaxTime)
	if err != nil {
		return "", 0, err
	}
	samples = int64(series * len(row) * samplesPerChunk)
	m.Stats = tsdb.BlockStats{NumSeries: uint64(series), NumChunks: uint64(series * len(row)), NumSamples: uint64(samples)}
	dir = filepath.Join(parent, m.ULID.String())
	chunkWriter, err := chunks.NewWriter(filepath.Join(dir, "chunks"))
	if err != nil {
		return "", 0, err
	}
	indexWriter, err := index.NewWriter(ctx, filepath.Join(dir, "index"))
	if err != nil {
		return "", 0, errors.Join(err, chunkWriter.Close())
	}
	for i := range series {
		err = errors.Join(err, indexWriter.AddSymbol(randomSeries(i).Get("series")))
	}
	for _, symbol := range []string{"__name__", "random", "series"} {
		err = errors.Join(err, indexWriter.AddSymbol(symbol))
	}
	for i := 0; i < series && err == nil; i++ {
		written := slices.Clone(row)
		err = errors.Join(chunkWriter.WriteChunks(written...), indexWriter.AddSeries(storage.SeriesRef(i), randomSeries(i), written...))
	}
	return dir, samples, errors.Join(err, chunkWriter.Close(), indexWriter.Close(), blocks.WriteMeta(dir, m))
}

func randomChunks(mint, maxt int64) (row []chunks.Meta, _ error) {
	for t := mint; t < maxt; {
		c := chunks.Meta{MinTime: t, Chunk: chunkenc.NewXORChunk()}
		appender, err := c.Chunk.Appender()
		if err != nil {
			return nil, err
		}
		for range samplesPerChunk {
			appender.Append(0, t, rand.Float64())
			c.MaxTime, t = t, t+randomInterval.Milliseconds()
		}
		row = append(row, c)
	}
	return row, nil
}
