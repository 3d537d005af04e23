// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/store"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// cacheBytes bounds the page cache through which package store reads blocks.
const cacheBytes = 256 << 20

var everySeries = labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")

// stagedDir returns the directory below work into which the block is downloaded.
func (p blockRange) stagedDir(work string) string {
	if p.longTerm {
		return filepath.Join(work, p.block.ULID.String())
	}
	return filepath.Join(work, "backup-"+p.block.ULID.String())
}

// rank returns the precedence that the block has in queries. The lowest rank wins.
func (p blockRange) rank() uint64 {
	if p.longTerm {
		return p.entry.Rank()
	}
	return math.MaxInt64 // After the blocks in the bucket, and before imported blocks.
}

// comparePrecedence orders block ranges as queries do. The blocks of HA replicas only fill gaps.
func comparePrecedence(a, b blockRange) int {
	isReplica := func(p blockRange) int { return min(len(p.entry.Replica), 1) }
	return cmp.Or(isReplica(a)-isReplica(b), cmp.Compare(a.rank(), b.rank()), bucket.ComparePrecedence(a.entry, b.entry))
}

// stagedBlock is a block on the local disk that is ready to be imported.
type stagedBlock struct {
	dir        string
	mint, maxt int64        // Both inclusive.
	parts      []blockRange // The block ranges that it was made of.
	proofs     []proof      // Set once the target is known to serve the block.
}

func dirsOf(staged []*stagedBlock) (dirs []string) {
	for _, b := range staged {
		dirs = append(dirs, b.dir)
	}
	return dirs
}

// merge returns non-overlapping blocks that hold the samples that a query would find in the staged
// block ranges. The ranges must be sorted by time.
func (s *stager) merge(ctx context.Context, work string, parts []blockRange) (merged []*stagedBlock, err error) {
	m := &merger{work: work, pairs: s.source.catalog()}
	if err := m.openPairs(parts, s.logger); err != nil {
		return nil, err
	}
	if m.store != nil {
		defer func() { err = errors.Join(err, m.store.Close()) }()
	}
	for _, group := range Overlapping(parts, blockRange.bounds) {
		end := group[0].maxt
		for _, p := range group {
			end = max(end, p.maxt)
		}
		dir, found := group[0].stagedDir(work), true
		if len(group) > 1 {
			dir = filepath.Join(work, "merged-"+strconv.FormatInt(group[0].mint, 10))
			if err := os.RemoveAll(dir); err != nil { // An earlier attempt may have failed.
				return nil, err
			}
			if found, err = m.write(ctx, dir, group, end); err != nil {
				return nil, err
			}
		}
		if found {
			merged = append(merged, &stagedBlock{dir: dir, mint: group[0].mint, maxt: end, parts: group})
		}
	}
	return merged, nil
}

// merger merges the blocks that are staged in work.
type merger struct {
	work string
	// store deduplicates the blocks of HA pairs, which pairs lists, in the same way as for queries.
	// It is nil if there are no such blocks.
	store *store.Store
	pairs bucket.Catalog
}

// openPairs opens m.store for the staged blocks that replicas of an HA pair wrote, if there are
// any.
func (m *merger) openPairs(parts []blockRange, logger *slog.Logger) (err error) {
	m.pairs.Blocks = nil
	for _, p := range parts {
		if p.entry.Replica == "" {
			continue
		}
		p.entry.Sizes = nil
		for name := bucket.IndexFile; ; name = bucket.SegmentFile(len(p.entry.Sizes)) {
			info, err := os.Stat(filepath.Join(p.stagedDir(m.work), name))
			if errors.Is(err, os.ErrNotExist) {
				break
			} else if err != nil {
				return err
			}
			p.entry.Sizes = append(p.entry.Sizes, info.Size())
		}
		m.pairs.Blocks = append(m.pairs.Blocks, p.entry)
	}
	if len(m.pairs.Blocks) > 0 {
		m.store, err = store.Open(store.Options{
			Bucket: stagedBucket(m.work), Dir: filepath.Join(m.work, "cache"), Bytes: cacheBytes,
			Logger: logger, Registerer: prometheus.NewRegistry(),
		})
	}
	return err
}

// write merges overlapping block ranges into a new block in dir, and reports whether that block has
// any samples.
func (m *merger) write(ctx context.Context, dir string, parts []blockRange, maxt int64) (found bool, err error) {
	mint := parts[0].mint
	var qs []storage.Querier // By rank.
	defer func() {
		for _, q := range slices.Backward(qs) {
			err = errors.Join(err, q.Close())
		}
	}()
	for _, p := range slices.SortedStableFunc(slices.Values(parts), comparePrecedence) {
		if p.entry.Replica != "" {
			continue
		}
		q, err := blockfile.OpenQuerier(p.stagedDir(m.work), p.mint, p.maxt)
		if err != nil {
			return false, err
		}
		qs = append(qs, q)
	}
	if m.store != nil {
		stored := borrowedQuerier{seriesutil.MergeQueriers(querier.Overlay, qs...)}
		q := m.store.ReplicaQuerier(m.pairs, storage.QueryableFunc(func(int64, int64) (storage.Querier, error) { return stored, nil }), mint, maxt)
		qs = append(qs, q)
	}
	meta, err := blocks.Write(ctx, dir, tsdb.BlockMeta{ULID: parts[0].block.ULID, MinTime: mint, MaxTime: maxt + 1},
		func() storage.SeriesSet {
			return querier.NonEmpty(querier.WithoutStartTimestamps(seriesutil.MergeQueriers(querier.Overlay, qs...).Select(ctx, true, nil, everySeries)), 0)
		})
	return meta.Stats.NumSamples > 0, err
}

// borrowedQuerier is a querier that only its owner closes.
type borrowedQuerier struct{ storage.Querier }

func (borrowedQuerier) Close() error { return nil }

// stagedBucket presents a directory of downloaded blocks to package store.
type stagedBucket string

func (b stagedBucket) GetRange(_ context.Context, name string, off, length int64) (io.ReadCloser, error) {
	f, err := os.Open(filepath.Join(string(b), name))
	if err != nil {
		return nil, err
	}
	return struct {
		io.Reader
		io.Closer
	}{io.NewSectionReader(f, off, length), f}, nil
}

func (b stagedBucket) Attributes(_ context.Context, name string) (objstore.ObjectAttributes, error) {
	info, err := os.Stat(filepath.Join(string(b), name))
	if err != nil {
		return objstore.ObjectAttributes{}, err
	}
	return objstore.ObjectAttributes{Size: info.Size(), LastModified: info.ModTime()}, nil
}

func (stagedBucket) IsObjNotFoundErr(err error) bool { return errors.Is(err, os.ErrNotExist) }
