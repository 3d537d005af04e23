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
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/history/ship"
)

// location is a bucket that may be the long-term storage of the source cluster.
type location struct {
	from     objstore.Bucket // With retries.
	contents *bucket.Contents
	metas    map[ulid.ULID]*bucket.Meta // Includes the blocks that are marked for deletion.
	source   *ship.Recovered
}

// readContents lists a bucket, without its downsampled blocks.
func (r *restorer) readContents(ctx context.Context, in objstore.Bucket) (*bucket.Contents, error) {
	contents, err := bucket.Read(ctx, in, map[ulid.ULID]*bucket.Meta{}, r.Logger)
	if err != nil {
		return nil, err
	}
	contents.Whole = slices.DeleteFunc(contents.Whole, func(m *bucket.Meta) bool { return m.Thanos.Downsample.Resolution != 0 })
	return contents, nil
}

// examine reconstructs the catalog of the source cluster from a bucket.
func (r *restorer) examine(ctx context.Context, in objstore.Bucket, contents *bucket.Contents) (l location, err error) {
	s := ship.Source{Labels: r.plan.Labels, ReplicaLabels: r.target.ReplicaLabels, Target: r.target.ClusterID}
	if b := r.plan.Backup; b != nil {
		s.Backup = &bucket.Origin{Cluster: b.ClusterID, Index: b.Index, Terms: b.Terms, Time: b.Time.UnixMilli()}
		s.LongTerm = b.LongTerm
	}
	l = location{from: in, contents: contents, metas: map[ulid.ULID]*bucket.Meta{}}
	for _, m := range slices.Concat(contents.Whole, contents.Marked) {
		l.metas[m.ULID] = m
	}
	if l.source, err = ship.Recover(ctx, in, contents.Whole, s); err != nil {
		return l, fmt.Errorf("read the catalog of the source cluster: %w", err)
	}
	return l, nil
}

// lacks returns how many of the blocks are not in the location.
func (l location) lacks(wanted []catalog.Block) (n int) {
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
func (r *restorer) locate(ctx context.Context) {
	if r.LongTerm != nil || len(r.references) == 0 {
		return
	}
	files := []string{r.plan.Backup.LongTerm.ConfigFile}
	if t := r.target.LongTerm; t != nil {
		files = append(files, t.ConfigFile)
	}
	for _, file := range slices.Compact(files) {
		if file != "" {
			r.tried = append(r.tried, file)
		}
		lacking := r.lacks(r.references)
		if info, err := os.Stat(file); lacking == 0 || err != nil || !info.Mode().IsRegular() {
			continue
		}
		other, err := r.examineFile(ctx, file)
		if err != nil {
			r.Logger.Warn("Cannot read long-term storage", "file", file, "err", err)
			continue
		}
		mayHaveSuccessors := other.source.HasRecord && len(r.source.Catalog.Blocks) == 0 && lacking == len(r.references)
		if other.lacks(r.references) < lacking || mayHaveSuccessors {
			r.Logger.Info("Found the long-term storage that the backup refers to", "file", file)
			r.location = other
		}
	}
}

func (r *restorer) examineFile(ctx context.Context, file string) (location, error) {
	b, err := bucket.OpenPath(file)
	if err != nil {
		return location{}, err
	}
	in := retryingBucket{b, r.Logger}
	contents, err := r.readContents(ctx, in)
	if err != nil {
		return location{}, err
	}
	return r.examine(ctx, in, contents)
}
