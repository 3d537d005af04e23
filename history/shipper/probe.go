// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// probeConcurrency limits the number of blocks that are examined concurrently.
const probeConcurrency = 32

// observation is the state of one block in the bucket. A change is always confirmed by requests for
// individual objects, because a listing may be stale.
type observation struct {
	at time.Time
	// err is set if a request failed. The other fields are then incomplete.
	err    error
	denied bool // err is a denial of access.
	// backoff is how long after a failed request the block is examined again.
	backoff time.Duration
	// meta is nil if meta.json is missing or invalid. If it is invalid, badMeta holds the reason.
	meta    *bucket.Meta
	badMeta error
	mark    *bucket.DeletionMark // Nil if the block has no deletion mark.
	// salvagedLabels are the external labels in an invalid meta.json, if that part of it is intact.
	salvagedLabels map[string]string
	// The remaining fields are only set for blocks that the cluster reads.
	noCompact bool
	sizes     []int64
	broken    error // Set if the index or the chunks are incomplete.
	metaBytes int64 // The size of meta.json in the listing, or 0.
	gone      bool  // Neither meta.json nor the index exists.
}

// conclusive reports whether the block was examined completely.
func (o *observation) conclusive() bool { return o != nil && o.err == nil }

// marked reports whether the block has a valid deletion mark.
func (o *observation) marked() bool { return o.mark != nil && o.mark.Valid() }

// gapCause returns the bucket.Gap.Cause of an excluded block. It does not quote the error, which is
// long, differs between requests, and is not meant for every reader.
func (o *observation) gapCause() string {
	switch {
	case o.badMeta != nil:
		return "it has an invalid meta.json"
	case isArchived(o.err):
		return "it is in an archive tier"
	case o.denied:
		return "access to it is denied"
	case o.err != nil:
		return "a request for it has failed"
	}
	return "it could not be examined yet"
}

func (o *observation) health() bucket.Health {
	switch {
	case o.broken != nil:
		return bucket.Incomplete
	case o.meta == nil:
		return bucket.NoMeta
	}
	return bucket.Healthy
}

// prober examines blocks in the bucket.
type prober struct {
	store   objstore.BucketReader
	catalog bucket.Catalog
	// wanted reports whether a block that is not in the catalog must be examined beyond its
	// meta.json.
	wanted func(*bucket.Meta) bool
	// previous holds earlier observations, which are reused for unchanged blocks. It may be nil.
	previous map[ulid.ULID]*observation
}

const examineStep = "Examining the bucket"

// probeAll examines the blocks as a step of its own.
func (p prober) probeAll(ctx context.Context, ids []ulid.ULID) map[ulid.ULID]*observation {
	step := progress.Begin(ctx, examineStep, int64(len(ids)), "blocks")
	defer step.End()
	return p.probeInStep(ctx, step, ids)
}

func (p prober) probeInStep(ctx context.Context, step *progress.Step, ids []ulid.ULID) map[ulid.ULID]*observation {
	found := make(map[ulid.ULID]*observation, len(ids))
	var work errgroup.Group
	work.SetLimit(probeConcurrency)
	for _, id := range ids {
		o := &observation{at: time.Now()}
		found[id] = o
		work.Go(func() error {
			o.err = p.probe(ctx, id, o)
			o.denied = o.err != nil && p.store.IsAccessDeniedErr(o.err)
			step.Add(1)
			return nil
		})
	}
	_ = work.Wait() // Errors are recorded in each observation.
	return found
}

// unchanged reports whether a block that was intact and unmarked still has the same names and sizes.
func (p prober) unchanged(ctx context.Context, id ulid.ULID, last *observation) (bool, error) {
	wasIntact := last.conclusive() && last.health() == bucket.Healthy && last.metaBytes > 0
	if !wasIntact || last.mark != nil {
		return false, nil
	}
	files, err := p.list(ctx, id)
	_, marked := files["deletion-mark.json"]
	_, noCompact := files["no-compact-mark.json"]
	sameMarks := !marked && noCompact == last.noCompact
	if err != nil || !sameMarks || files["meta.json"] != last.metaBytes || !files.match(last.sizes) {
		return false, err
	}
	// Read one byte, because a listing also shows archived and forbidden objects.
	r, err := p.store.GetRange(ctx, id.String()+"/meta.json", 0, 1)
	if err != nil && p.store.IsObjNotFoundErr(err) { // The listing is stale.
		return false, nil
	}
	if err != nil {
		return false, err
	}
	_, err = io.Copy(io.Discard, r)
	return true, errors.Join(err, r.Close())
}

// fileSizes holds the sizes of a block's objects, by their path in the block.
type fileSizes map[string]int64

func (p prober) list(ctx context.Context, id ulid.ULID) (fileSizes, error) {
	objects, err := bucket.ListSizes(ctx, p.store, id.String())
	files := fileSizes{}
	for name, size := range objects {
		files[strings.TrimPrefix(name, id.String()+"/")] = size
	}
	return files, err
}

// match reports whether the index and the chunks are complete. For sizes, see bucket.Block.Sizes.
func (f fileSizes) match(sizes []int64) bool {
	listed := []int64{f[bucket.IndexFile]}
	for n := 1; n < len(sizes); n++ {
		listed = append(listed, f[bucket.SegmentFile(n)])
	}
	return len(sizes) >= 2 && !slices.Contains(sizes, 0) && slices.Equal(listed, sizes)
}

func (p prober) probe(ctx context.Context, id ulid.ULID, o *observation) error {
	last := p.previous[id]
	unchanged, err := p.unchanged(ctx, id, last)
	switch {
	case err != nil:
		return err
	case unchanged:
		o.meta, o.metaBytes, o.noCompact, o.sizes = last.meta, last.metaBytes, last.noCompact, last.sizes
		return nil
	}
	return p.examine(ctx, id, o)
}

// examine reads the meta.json and the marks of a block, and checks the sizes of its objects.
func (p prober) examine(ctx context.Context, id ulid.ULID, o *observation) (err error) {
	known, listed := p.catalog.Find(id)
	if o.meta, err = bucket.LoadMeta(ctx, p.store, id); errors.Is(err, bucket.ErrBadMeta) {
		o.badMeta = err
	} else if err != nil || o.meta != nil && !listed && !p.wanted(o.meta) {
		return err
	}
	if o.badMeta != nil && !listed {
		text, _, err := bucket.Get(ctx, p.store, id.String()+"/meta.json")
		if err != nil {
			return err
		}
		o.salvagedLabels = salvageLabels(text, id)
	}
	if o.mark, err = bucket.ReadMark(ctx, p.store, id); err != nil || o.meta == nil && !listed {
		return err
	}
	if o.noCompact, err = bucket.NoCompact(ctx, p.store, id); err != nil {
		return err
	}
	o.sizes = known.Sizes
	if len(o.sizes) < 2 && o.meta != nil {
		if o.sizes, err = o.meta.Sizes(ctx, p.store); err != nil && !p.store.IsObjNotFoundErr(err) {
			return err
		}
	}
	files, err := p.list(ctx, id)
	o.metaBytes = files["meta.json"]
	if err != nil || files.match(o.sizes) {
		return err
	}
	if err = bucket.CheckSizes(ctx, p.store, id, o.sizes); !errors.Is(err, bucket.ErrCorrupt) {
		return err
	}
	o.broken = err
	if o.meta != nil || o.badMeta != nil {
		return nil
	}
	hasIndex, err := p.store.Exists(ctx, id.String()+"/"+bucket.IndexFile)
	o.gone = !hasIndex
	return err
}
