// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/go-kit/log"
	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/thanos-io/objstore"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/internal/progress"
)

const (
	metaFile = "meta.json"
	// IndexFile is the name of the index file of a block.
	IndexFile = "index"
	// noCompactMark excludes a block from compaction and rewriting, as in Thanos.
	noCompactMark = "no-compact-mark.json"
	// deletionMark schedules a block for deletion, as in Thanos.
	deletionMark = "deletion-mark.json"
	// source is the writer that meta.json names. Some versions of Thanos accept only a fixed set of
	// names.
	source = "sidecar"
	// listConcurrency limits the concurrent requests of List.
	listConcurrency = 32
	// downloadConcurrency limits the concurrent requests of Download.
	downloadConcurrency = 4
)

// NameContext derives a ULID from the content of the block in dir, so that uploading the same
// samples again is idempotent. at is the time part of the ULID, in Unix milliseconds.
func NameContext(ctx context.Context, dir string, at int64) (id ulid.ULID, err error) {
	files, err := dataFiles(dir)
	if err != nil {
		return id, err
	}
	h := sha256.New()
	for _, name := range files {
		f, err := os.Open(filepath.Join(dir, name))
		if err != nil {
			return id, err
		}
		_, err = io.Copy(h, progress.Reader(ctx, f))
		if err := errors.Join(err, f.Close()); err != nil {
			return id, err
		}
	}
	return id, errors.Join(id.SetTime(uint64(at)), id.SetEntropy(h.Sum(nil)[:10]))
}

// dataFiles returns the files of the block in dir, except meta.json and tombstones, which Thanos
// does not read.
func dataFiles(dir string) (files []string, err error) {
	all, err := imports.BlockFiles(dir)
	for _, name := range all {
		if name != metaFile && name != "tombstones" {
			files = append(files, name)
		}
	}
	return files, err
}

// Upload stores the block in dir under its Name and returns its meta.json. m holds TSDB's metadata
// and the external labels. If the block is already there, Upload verifies and repairs it.
func Upload(ctx context.Context, b objstore.Bucket, dir string, m Meta, at int64, replaces ...*Meta) (*Meta, error) {
	id, err := NameContext(ctx, dir, at)
	if err != nil {
		return nil, err
	}
	if err := m.DescribeContext(ctx, dir); err != nil {
		return nil, err
	}
	m.SetID(id, replaces...)
	// The same samples may have been stored and deleted before.
	if err := Unmark(ctx, b, id); err != nil {
		return &m, err
	}
	earlier, err := objects(ctx, b, id.String())
	if err != nil {
		return &m, err
	}
	if err := Put(ctx, b, dir, &m); err != nil {
		return &m, err
	}
	// The block's own files are overwritten rather than deleted, because a delayed delete request
	// could hit the objects of a concurrent upload. Other objects go last, so that a failed repair
	// removes nothing.
	if err := deleteListed(ctx, b, id.String(), earlier, m.Thanos.Files); err != nil {
		return &m, fmt.Errorf("remove leftovers of an earlier upload: %w", err)
	}
	return &m, nil
}

// Describe fills in the Thanos section for the block in dir, with the size and checksum of each
// file.
func (m *Meta) Describe(dir string) error { return m.DescribeContext(context.Background(), dir) }

// DescribeContext is like Describe, and reports its progress to ctx.
func (m *Meta) DescribeContext(ctx context.Context, dir string) error {
	files, err := dataFiles(dir)
	if err != nil {
		return err
	}
	m.Thanos.Version, m.Thanos.Source, m.Thanos.UploadTime = 1, source, time.Now().UTC()
	m.Thanos.Files, m.Thanos.SegmentFiles = nil, nil
	for _, name := range files {
		f, err := os.Open(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		file, err := measure(ctx, name, f)
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
		m.Thanos.Files = append(m.Thanos.Files, file)
		if segment, ok := strings.CutPrefix(name, "chunks/"); ok {
			m.Thanos.SegmentFiles = append(m.Thanos.SegmentFiles, segment)
		}
	}
	m.Thanos.Files = append(m.Thanos.Files, File{Path: metaFile})
	return nil
}

// SetID names the block and records the blocks that it replaces as its sources.
func (m *Meta) SetID(id ulid.ULID, replaces ...*Meta) {
	m.ULID = id
	m.Compaction = tsdb.BlockMetaCompaction{Level: 1, Sources: []ulid.ULID{id}}
	for _, old := range replaces {
		m.Compaction.Level = max(m.Compaction.Level, old.Compaction.Level+1)
		m.Compaction.Sources = append(m.Compaction.Sources, old.Sources()...)
	}
	slices.SortFunc(m.Compaction.Sources, ulid.ULID.Compare)
	m.Compaction.Sources = slices.Compact(m.Compaction.Sources)
}

// Put uploads the block in dir that m describes. It reads every object back, and writes meta.json
// only after all checksums matched. Objects that are already correct are not sent again.
func Put(ctx context.Context, b objstore.Bucket, dir string, m *Meta) error {
	id := m.ULID.String()
	for _, f := range m.dataFiles() {
		err := verifyFile(ctx, b, m.ULID, f)
		if errors.Is(err, ErrCorrupt) {
			if err = objstore.UploadFile(ctx, log.NewNopLogger(), b, filepath.Join(dir, f.Path), path.Join(id, f.Path)); err == nil {
				err = verifyFile(ctx, b, m.ULID, f)
			}
		}
		if err != nil {
			return err
		}
	}
	stored, err := read(ctx, b, id)
	isCorrupt := errors.Is(err, ErrBadMeta) || errors.Is(err, ErrCorrupt)
	if err != nil && !isCorrupt {
		return err
	}
	if stored != nil && stored.describesSameData(m) {
		return nil
	}
	text, err := m.encode()
	if err != nil {
		return err
	}
	want, err := measure(ctx, metaFile, bytes.NewReader(text))
	if err == nil {
		err = b.Upload(ctx, path.Join(id, metaFile), bytes.NewReader(text))
	}
	if err != nil {
		return err
	}
	return verifyFile(ctx, b, m.ULID, want)
}

// describesSameData reports whether two versions of a meta.json make readers see the same samples.
func (m *Meta) describesSameData(other *Meta) bool {
	sameRange := m.MinTime == other.MinTime && m.MaxTime == other.MaxTime
	sameFormat := m.Version == other.Version && m.Thanos.Downsample.Resolution == other.Thanos.Downsample.Resolution
	return sameRange && sameFormat && slices.Equal(m.Thanos.Files, other.Thanos.Files)
}

// encode returns the text of meta.json. That of an imported block is not indented, because a small
// import over a long time consists mostly of these files.
func (m *Meta) encode() ([]byte, error) {
	if o := m.Origin(); o != nil && o.Imported {
		return json.Marshal(m)
	}
	return json.MarshalIndent(m, "", "\t")
}

// Download copies a block into the new directory dir.
func Download(ctx context.Context, b objstore.BucketReader, id ulid.ULID, dir string) error {
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	// objstore.DownloadDir would download during the listing, which then looks stalled.
	names, err := objects(ctx, b, id.String())
	if err != nil {
		return err
	}
	work, ctx := errgroup.WithContext(ctx)
	work.SetLimit(downloadConcurrency)
	for _, name := range names {
		relative := strings.TrimPrefix(name, id.String()+objstore.DirDelim)
		if strings.HasSuffix(name, objstore.DirDelim) || !filepath.IsLocal(relative) {
			continue
		}
		work.Go(func() error {
			file := filepath.Join(dir, relative)
			if err := os.MkdirAll(filepath.Dir(file), 0o777); err != nil {
				return err
			}
			return objstore.DownloadFile(ctx, log.NewNopLogger(), b, name, file)
		})
	}
	return work.Wait()
}
