// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"errors"
	"io"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/fileutil"
	"github.com/prometheus/prometheus/tsdb/index"
)

var errBlockReaders = errors.New("unsupported version of the Prometheus library: a block does not read from mapped files")

// MappedFiles returns the index and the chunk segments of b. They are mapped while b has a reader.
//
// Why: every page that a compaction or a consistency check has read once would count as resident
// memory until its block is removed. Releasing the pages needs their addresses.
//
// Relies on: the fields Block.indexr, Block.chunkr, index.Reader.c and chunks.Reader.cs, and the
// types of their values.
//
// If that changes: MappedFiles returns an error, and the pages stay until the kernel needs them.
//
// Tests: TestMappedFiles, and TestScanReleasesPages in storage/blocks.
//
// Upstream fix: a method of tsdb.Block that releases its pages.
func MappedFiles(b *tsdb.Block) ([]*fileutil.MmapFile, error) {
	indexField, indexErr := privateField[tsdb.IndexReader](b, "indexr")
	chunkField, chunkErr := privateField[tsdb.ChunkReader](b, "chunkr")
	if err := errors.Join(indexErr, chunkErr); err != nil {
		return nil, err
	}
	indexReader, _ := (*indexField).(*index.Reader)
	chunkReader, _ := (*chunkField).(*chunks.Reader)
	if indexReader == nil || chunkReader == nil {
		return nil, errBlockReaders
	}
	indexFile, indexErr := privateField[io.Closer](indexReader, "c")
	segments, chunkErr := privateField[[]io.Closer](chunkReader, "cs")
	if err := errors.Join(indexErr, chunkErr); err != nil {
		return nil, err
	}
	var files []*fileutil.MmapFile
	for _, c := range append([]io.Closer{*indexFile}, *segments...) {
		file, ok := c.(*fileutil.MmapFile)
		if !ok {
			return nil, errBlockReaders
		}
		files = append(files, file)
	}
	return files, nil
}
