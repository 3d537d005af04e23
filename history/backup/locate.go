// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/history/shipper"
)

// location is a bucket that may be the long-term storage of the source cluster.
type location struct {
	from      objstore.Bucket // With retries.
	contents  *bucket.Contents
	metas     map[ulid.ULID]*bucket.Meta // Includes the blocks that are marked for deletion.
	recovered *shipper.Recovered
}

// readContents lists a bucket, without its downsampled blocks.
func (s *restoreSource) readContents(ctx context.Context, in objstore.Bucket) (*bucket.Contents, error) {
	contents, err := bucket.Read(ctx, in, map[ulid.ULID]*bucket.Meta{}, s.opts.Logger)
	if err != nil {
		return nil, err
	}
	contents.Whole = slices.DeleteFunc(contents.Whole, func(m *bucket.Meta) bool { return m.Thanos.Downsample.Resolution != 0 })
	return contents, nil
}

// examine reconstructs the catalog of the source cluster from a bucket.
func (s *restoreSource) examine(ctx context.Context, in objstore.Bucket, contents *bucket.Contents) (l location, err error) {
	wanted := shipper.Source{Labels: s.labels, ReplicaLabels: s.target.state.ReplicaLabels, Target: s.target.state.ClusterID}
	if b := s.backup; b != nil {
		wanted.Backup = &bucket.Origin{Cluster: b.ClusterID, Index: b.Index, Terms: b.Terms, Time: b.Time.UnixMilli()}
		wanted.LongTerm = b.LongTerm
	}
	l = location{from: in, contents: contents, metas: map[ulid.ULID]*bucket.Meta{}}
	for _, m := range slices.Concat(contents.Whole, contents.Marked) {
		l.metas[m.ULID] = m
	}
	if l.recovered, err = shipper.Recover(ctx, in, contents.Whole, wanted); err != nil {
		return l, fmt.Errorf("read the catalog of the source cluster: %w", err)
	}
	return l, nil
}

// lacks returns how many of the blocks are not in the location.
func (l location) lacks(wanted []bucket.Block) (n int) {
	for _, x := range wanted {
		if l.metas[x.ULID] == nil {
			n++
		}
	}
	return n
}

// locate tries the bucket files of the source and the target cluster if the backup's own location
// lacks blocks that it refers to. On this machine those paths may name any bucket, so only the
// contents decide.
func (s *restoreSource) locate(ctx context.Context) {
	if s.opts.LongTerm != nil || len(s.references) == 0 {
		return
	}
	for _, file := range s.bucketFiles() {
		s.tried = append(s.tried, file)
		lacking := s.longTerm.lacks(s.references)
		if lacking == 0 || !isRegularFile(file) {
			continue
		}
		other, err := s.examineFile(ctx, file)
		if err != nil {
			s.opts.Logger.Warn("Cannot read long-term storage", "file", file, "err", err)
			continue
		}
		mayHaveSuccessors := other.recovered.HasRecord && len(s.catalog().Blocks) == 0 && lacking == len(s.references)
		if other.lacks(s.references) < lacking || mayHaveSuccessors {
			s.opts.Logger.Info("Found the long-term storage that the backup refers to", "file", file)
			s.longTerm = other
		}
	}
}

// bucketFiles returns the paths of the bucket files of the source and the target cluster.
func (s *restoreSource) bucketFiles() (files []string) {
	for _, t := range []*client.LongTerm{s.backup.LongTerm, s.target.state.LongTerm} {
		if t != nil && t.ConfigFile != "" {
			files = append(files, t.ConfigFile)
		}
	}
	return slices.Compact(files)
}

func isRegularFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

func (s *restoreSource) examineFile(ctx context.Context, file string) (location, error) {
	b, err := bucket.OpenPath(file)
	if err != nil {
		return location{}, err
	}
	in := retryingBucket{b, s.opts.Logger}
	contents, err := s.readContents(ctx, in)
	if err != nil {
		return location{}, err
	}
	return s.examine(ctx, in, contents)
}
