// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ship

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/internal/util/progress"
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

// gapCause returns the catalog.Gap.Cause of an excluded block. It does not quote the error, which is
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

func (o *observation) health() catalog.Health {
	switch {
	case o.broken != nil:
		return catalog.Incomplete
	case o.meta == nil:
		return catalog.NoMeta
	}
	return catalog.Healthy
}

// prober examines blocks in the bucket.
type prober struct {
	store   objstore.BucketReader
	catalog catalog.Catalog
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

// probe starts with the names and sizes of the objects, which suffice for an unchanged block.
func (p prober) probe(ctx context.Context, id ulid.ULID, o *observation) error {
	known, listed := p.catalog.Find(id)
	if !listed {
		return p.examine(ctx, id, false, o)
	}
	objects, err := bucket.ListSizes(ctx, p.store, id.String())
	if err != nil {
		return err
	}
	sizeOf := func(file string) int64 { return objects[id.String()+"/"+file] }
	complete := len(known.Sizes) >= 2 && sizeOf(bucket.IndexFile) == known.Sizes[0]
	for n := 1; n < len(known.Sizes); n++ {
		complete = complete && sizeOf(bucket.SegmentFile(n)) == known.Sizes[n]
	}
	complete = complete && !slices.Contains(known.Sizes, 0)
	_, marked := objects[id.String()+"/deletion-mark.json"]
	_, noCompact := objects[id.String()+"/no-compact-mark.json"]
	o.metaBytes = sizeOf("meta.json")

	last := p.previous[id]
	wasIntact := last.conclusive() && last.health() == catalog.Healthy && last.mark == nil && last.metaBytes > 0
	unchanged := wasIntact && complete && !marked && last.metaBytes == o.metaBytes && last.noCompact == noCompact
	if unchanged && p.readable(ctx, id) {
		o.meta, o.noCompact, o.sizes = last.meta, noCompact, known.Sizes
		return nil
	}
	return p.examine(ctx, id, complete, o)
}

// readable reads one byte of a block, because a listing also shows archived and forbidden objects.
func (p prober) readable(ctx context.Context, id ulid.ULID) bool {
	r, err := p.store.GetRange(ctx, id.String()+"/meta.json", 0, 1)
	if err != nil {
		return false
	}
	_, err = io.Copy(io.Discard, r)
	return errors.Join(err, r.Close()) == nil
}

// examine reads the meta.json and the marks of a block. It also checks the sizes of the objects, unless
// they are known to be complete.
func (p prober) examine(ctx context.Context, id ulid.ULID, complete bool, o *observation) (err error) {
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
	if o.sizes = known.Sizes; len(o.sizes) < 2 && o.meta != nil {
		if o.sizes, err = o.meta.Sizes(ctx, p.store); err != nil && !p.store.IsObjNotFoundErr(err) {
			return err
		}
	}
	if complete {
		return nil
	}
	if err = bucket.CheckSizes(ctx, p.store, id, o.sizes); !errors.Is(err, bucket.ErrCorrupt) {
		return err
	}
	if o.broken = err; o.meta != nil || o.badMeta != nil {
		return nil
	}
	hasIndex, err := p.store.Exists(ctx, id.String()+"/"+bucket.IndexFile)
	o.gone = !hasIndex
	return err
}
