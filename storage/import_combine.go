// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/compaction"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// maxCombinedInputs limits the blocks that CombineImport has open at once.
const maxCombinedInputs = 128

// CombineImport reduces the number of blocks that PrepareImport has created in dir, if there are too
// many for Import, which opens all of them. Importing the combined blocks has the same effect. The
// samples of from[i] are in combined[into[i]], which has no others in that block's time range.
func (s *Store) CombineImport(ctx context.Context, dir string, from []blocks.Files) (combined []blocks.Files, into []int, _ error) {
	into = make([]int, len(from))
	for _, run := range importRuns(from, min(s.maxBlockBytes(), s.disk.Available()/2)) {
		var inputs []blocks.Files
		for _, i := range run {
			inputs, into[i] = append(inputs, from[i]), len(combined)
		}
		f, err := s.combine(ctx, dir, inputs)
		if err != nil {
			return nil, nil, fmt.Errorf("combine the blocks of an import: %w", err)
		}
		combined = append(combined, f)
	}
	return combined, into, nil
}

// importRuns returns the positions of the inputs of each combined block, in order of precedence. It
// widens the windows in which it combines blocks until few enough remain.
func importRuns(from []blocks.Files, maxBytes int64) (runs [][]int) {
	const widestWindow = 1_000_000 * partition // More than 200 years.
	for i := range from {
		runs = append(runs, []int{i})
	}
	layers := disjointLayers(from)
	for width := partition; len(runs) > compaction.MaxNewBlocks && width < widestWindow; width *= 3 {
		runs = nil
		for _, layer := range layers {
			for len(layer) > 0 {
				n := runLength(from, layer, width, maxBytes)
				runs, layer = append(runs, layer[:n]), layer[n:]
			}
		}
	}
	return runs
}

// disjointLayers divides the positions of blocks into lists of blocks that do not overlap, each in
// time order. Of two blocks that overlap, the first is in an earlier list, so it still wins.
func disjointLayers(from []blocks.Files) (layers [][]int) {
	layerOf := make([]int, len(from))
	for i, b := range from {
		for j, earlier := range from[:i] {
			if earlier.MinTime < b.MaxTime && b.MinTime < earlier.MaxTime {
				layerOf[i] = max(layerOf[i], layerOf[j]+1)
			}
		}
		if layerOf[i] == len(layers) {
			layers = append(layers, nil)
		}
		layers[layerOf[i]] = append(layers[layerOf[i]], i)
	}
	for _, layer := range layers {
		slices.SortFunc(layer, func(a, b int) int { return cmp.Compare(from[a].MinTime, from[b].MinTime) })
	}
	return layers
}

// runLength returns how many blocks at the start of a layer can become one block.
func runLength(from []blocks.Files, layer []int, width, maxBytes int64) int {
	window := compaction.Window(from[layer[0]].MinTime, width)
	var total compaction.Size
	for n, i := range layer {
		total.Bytes += from[i].Bytes()
		if n == maxCombinedInputs || !total.Fits(maxBytes) || compaction.Window(from[i].MinTime, width) != window {
			return max(n, 1)
		}
	}
	return len(layer)
}

// combine replaces consecutive blocks in dir with one.
func (s *Store) combine(ctx context.Context, dir string, from []blocks.Files) (_ blocks.Files, err error) {
	if len(from) == 1 {
		return from[0], nil
	}
	size := blocks.TotalBytes(from)
	reserved, err := s.disk.Reserve(diskbudget.Import, spaceToWrite(compaction.Size{Bytes: size, IndexBytes: size}))
	if err != nil {
		return blocks.Files{}, err
	}
	defer reserved.Release()
	var readers []tsdb.BlockReader
	for _, f := range from {
		b, openErr := blockfile.Open(f.Dir(dir))
		if openErr != nil {
			return blocks.Files{}, openErr
		}
		defer func() { err = errors.Join(err, b.Close(), os.RemoveAll(b.Dir())) }()
		readers = append(readers, b)
	}
	meta := tsdb.BlockMeta{MinTime: from[0].MinTime, MaxTime: from[len(from)-1].MaxTime}
	written, err := s.folder.Write(ctx, dir, meta, size, readers...)
	if err != nil {
		return blocks.Files{}, err
	}
	return written, durable.SyncTree(written.Dir(dir))
}
