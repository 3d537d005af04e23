// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// ErrInvalid is wrapped by the errors of Admin that a retry cannot resolve.
var ErrInvalid = errors.New("invalid request")

// Admin implements the API behind `deucalion bucket`. It works on any node.
type Admin struct{ opts Options }

// NewAdmin returns an Admin. Pass it the same options as Start.
func NewAdmin(o Options) *Admin { return &Admin{o} }

// open returns the bucket, and a catalog that has every change committed before the call.
func (a *Admin) open(ctx context.Context) (c bucket.Catalog, store bucket.TimeoutBucket, err error) {
	wait, cancel := context.WithTimeout(ctx, retryInterval)
	defer cancel()
	index, err := a.opts.Cluster.Requests.ReadIndex(wait)
	if err == nil {
		err = a.opts.FSM.Wait(wait, index)
	}
	if err == nil {
		c, err = bucket.CatalogOf(a.opts.FSM)
	}
	if err == nil {
		store.Bucket, err = a.opts.Open()
	}
	if err == nil {
		err = requireRecord(ctx, store, c) // In the wrong bucket, every block would appear to be lost.
	}
	return c, store, err
}

// VerifyResult is the result of verifying one block.
type VerifyResult struct {
	// Fault describes the corruption. It is empty for an intact block.
	Fault string `json:"fault,omitempty"`
}

// Verify reads a block and compares it with its checksums. If the result contradicts the catalog,
// Verify asks the leader to check the block too, and to repair it from local samples if possible.
func (a *Admin) Verify(ctx context.Context, id ulid.ULID) (*VerifyResult, error) {
	c, store, err := a.open(ctx)
	if err != nil {
		return nil, err
	}
	if _, listed := c.Find(id); !listed {
		if ids, err := bucket.IDs(ctx, store); err != nil || !slices.Contains(ids, id) {
			return nil, cmp.Or(err, fmt.Errorf("%w: there is no block %s", ErrInvalid, id))
		}
	}
	var v VerifyResult
	if err := verifyBlock(ctx, store, a.opts, id); errors.Is(err, bucket.ErrCorrupt) ||
		errors.Is(err, bucket.ErrBadMeta) {
		v.Fault = err.Error()
	} else if err != nil {
		return nil, fmt.Errorf("block %s: %w", id, err)
	}
	if b, listed := c.Find(id); listed && (b.Health == bucket.Healthy) != (v.Fault == "") {
		err = put(ctx, a.opts.Cluster.Requests, kv.Unfenced, requestVerification(id))
	}
	return &v, err
}

// Forget removes a block whose objects are gone from the catalog, so that queries of its time range
// succeed without it. It deletes nothing: if the objects reappear, the next listing finds them.
//
// For a downsampled block or one with former labels, Forget gives up all blocks of its Gap.Group.
func (a *Admin) Forget(ctx context.Context, id ulid.ULID) (*BlockInfo, error) {
	c, store, err := a.open(ctx)
	if err != nil {
		return nil, err
	}
	b, listed := c.Find(id)
	s := &survey{
		catalog:  c,
		identity: identityOf(a.opts, c, a.opts.Labels()),
		seen:     prober{store: store, catalog: c, wanted: func(*bucket.Meta) bool { return false }}.probeAll(ctx, []ulid.ULID{id}),
	}
	switch o := s.seen[id]; {
	case o.err != nil:
		return nil, o.err
	case !listed:
		return a.forgetGroup(ctx, s, id)
	case !o.gone:
		return nil, fmt.Errorf("%w: block %s still exists; move its directory out of the bucket first", ErrInvalid, id)
	}
	info := s.describe(id)
	// The leader must notice the loss first, because it then repairs the block if it can.
	if err := put(ctx, a.opts.Cluster.Requests, kv.Unfenced, requestVerification(id)); err != nil {
		return nil, err
	}
	err = a.await(ctx, "the leader has not examined the block yet, or is repairing it; try again", func(c bucket.Catalog) bool {
		b, listed = c.Find(id)
		canBeRevived := func(input bucket.Block) bool { return input.Successor == id && input.Readable() }
		lost := !b.Readable() && !slices.ContainsFunc(c.Retired, canBeRevived)
		return !listed || lost
	})
	if err != nil || !listed || b.Proof != 0 {
		return &info, err
	}
	b.Owner = bucket.Foreign // The leader drops a foreign block that is gone.
	changes := requestVerification(id)
	bucket.AddBlocks(&changes, ulid.Make(), b)
	if err := put(ctx, a.opts.Cluster.Requests, kv.Unfenced, changes); err != nil {
		return nil, err
	}
	return &info, a.await(ctx, "the leader has not removed the block yet", func(c bucket.Catalog) bool {
		_, listed := c.Find(id)
		return !listed
	})
}

// forgetGroup ends the gaps of the group of an unlisted block. The result spans those gaps.
func (a *Admin) forgetGroup(ctx context.Context, s *survey, id ulid.ULID) (*BlockInfo, error) {
	var gaps []bucket.Gap
	m := s.seen[id].meta
	if m != nil {
		group, ok := s.identity.groupOf(m, s.catalog.Forgotten)
		gaps = slices.DeleteFunc(slices.Clone(s.catalog.Gaps), func(g bucket.Gap) bool { return !ok || g.Group != group.Group })
	}
	if len(gaps) == 0 {
		return nil, fmt.Errorf("%w: block %s is not part of the cluster's history", ErrInvalid, id)
	}
	info := s.describe(id)
	info.MinTime, info.MaxTime = gaps[0].From, gaps[len(gaps)-1].To
	info.Labels = s.identity.writerLabels(m.Thanos.Labels).String()
	var changes kv.Changes
	bucket.SetForgotten(&changes, append(slices.Clone(s.catalog.Forgotten), gaps[0].Group))
	if err := put(ctx, a.opts.Cluster.Requests, kv.Unfenced, changes); err != nil {
		return nil, err
	}
	a.opts.Logger.Info("Queries no longer warn of excluded blocks in object storage", "labels", info.Labels, "downsampled", gaps[0].Downsampled)
	return &info, nil
}

// leaderWait bounds how long a call waits for a leader that is not listing the bucket.
const leaderWait = 30 * time.Second

// await waits until ok returns true for the catalog. If the leader examines no further block for
// leaderWait, it returns an error with the text unmet.
func (a *Admin) await(ctx context.Context, unmet string, ok func(bucket.Catalog) bool) error {
	ctx, cancel := progress.Watch(ctx, leaderWait)
	defer cancel()
	step := progress.Begin(ctx, "Waiting for the leader to examine the bucket", 0, "blocks")
	defer step.End()
	// Only a new maximum is progress, because a listing that fails starts again.
	most, asked := int64(0), time.Now()
	for reader := bucket.NewCatalogReader(a.opts.FSM); ctx.Err() == nil; timeutil.Sleep(ctx, pollInterval/4) {
		if c, err := reader.Get(); err != nil || ok(c) {
			return err
		}
		if time.Since(asked) < accessInterval {
			continue
		}
		asked = time.Now()
		for _, node := range a.opts.Cluster.Reporter.PollMembers(ctx) {
			examined := protocol.HistoryField.Get(node).Value.Examined
			if examined > most {
				step.Add(examined - most)
				most = examined
			}
		}
	}
	return errors.New(unmet)
}
