// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/progress"
)

const (
	// listInterval is how often the bucket is listed, and how often a block is examined while local
	// samples could still repair it.
	listInterval = 10 * time.Minute
	// probeInterval is how often other blocks are examined.
	probeInterval = time.Hour
)

// listingState is the leader's cached view of the bucket.
type listingState struct {
	at     time.Time     // Time of the last complete listing.
	pause  time.Duration // Time from then until the next listing.
	inputs listingInputs
	// applied reports that the catalog reflects a listing with these inputs.
	applied bool
	seen    map[ulid.ULID]*observation
	// disputed are the blocks with an unproven deletion mark that compareDisputed has yet to
	// process.
	disputed []bucket.Block
	// reported holds the blocks written by Thanos Compact that have already been logged.
	reported map[ulid.ULID]bool
}

// listingInputs are the values whose change triggers a listing.
type listingInputs struct {
	scope         bucket.Scope
	retention     time.Duration
	replicaLabels string
}

// bucketRetention returns the age at which whole blocks expire, or 0. The votes already include the
// nodes' own retention policies, but those may differ from the one in effect.
func bucketRetention(f *fsm.FSM) time.Duration {
	return f.RetentionPolicy().Extend(f.Settings().BucketRetention)
}

// expiryHorizon returns the time up to which a majority of the voters would expire blocks.
func expiryHorizon(o Options) int64 {
	retention := bucketRetention(o.FSM)
	if retention > 0 {
		return now(o.Cluster).Add(-retention).UnixMilli()
	}
	return math.MinInt64
}

// beyondRetention reports whether all samples of a block are before the expiryHorizon.
func beyondRetention(b bucket.Block, horizon int64) bool { return b.MaxTime <= horizon }

// reconcile lists the bucket and updates the catalog to match it. An error for one block does not
// affect the others.
func (l *leader) reconcile(term context.Context, c bucket.Catalog) (bool, error) {
	settings := l.opts.FSM.Settings()
	inputs := listingInputs{l.scope, bucketRetention(l.opts.FSM), settings.ReplicaLabels}
	if inputs != l.listing.inputs {
		l.listing = listingState{inputs: inputs, seen: map[ulid.ULID]*observation{}, reported: map[ulid.ULID]bool{}}
	}
	if time.Since(l.listing.at) < l.listing.pause && len(c.Added) == 0 {
		return false, nil
	}
	if ok, err := l.mayList(c); !ok {
		return false, err
	}
	id, err := l.observeRelabeled(term, c)
	if err != nil {
		return false, err
	}
	var inherited []bucket.Mask
	scopeChanged := c.InheritedFor != l.scope
	if scopeChanged {
		if inherited, err = l.loadInherited(term, c, id); err != nil {
			return false, err
		}
	}
	r := &review{identity: id, seen: l.listing.seen, horizon: expiryHorizon(l.opts), logger: l.opts.Logger}
	err = l.update(term, func(e *edit) error {
		r.edit = e
		e.recordHistory(id.history)
		if scopeChanged {
			bucket.SetInheritedMasks(&e.changes, inherited)
			e.state.InheritedFor = l.scope
		}
		if err := l.upgradeCatalog(r); err != nil {
			return err
		}
		r.run()
		e.expireMasks(r.horizon)
		e.eraseMasks(l.opts.FSM)
		e.forgetOriginal(l.scope)
		e.state.Listed = true
		return nil
	})
	if err != nil {
		return false, err
	}
	l.listing.applied, l.listing.disputed = true, r.disputed
	l.reportForeignChanges(r)
	if err := l.removeMarks(term, r.unmark); err != nil {
		return false, err
	}
	l.listing.at = time.Now()
	return false, nil
}

// observe refreshes the observations that are due.
func (l *leader) observe(ctx context.Context, c bucket.Catalog, id identity) error {
	ctx, tracker := progress.Track(ctx)
	l.observing.Store(tracker)
	defer l.observing.Store(nil)
	step := progress.Begin(ctx, examineStep, 0, "blocks")
	defer step.End()
	seen := l.listing.seen
	previous := maps.Clone(seen)
	p := prober{l.store, c, id.needs, previous}
	present := map[ulid.ULID]bool{}
	probe := func(ids []ulid.ULID) {
		var due []ulid.ULID
		for _, id := range ids {
			if !present[id] && p.due(id, seen[id]) {
				due = append(due, id)
			}
			present[id] = true
		}
		maps.Copy(seen, p.probeInStep(ctx, step, due))
	}
	// Examine the known blocks before listing the bucket. A compactor uploads its result before it
	// marks the inputs, so whenever a mark is seen, the listing includes the replacement.
	var known []ulid.ULID
	for _, b := range slices.Concat(c.Blocks, c.Retired) {
		known = append(known, b.ULID)
	}
	probe(known)
	listed, err := bucket.IDs(ctx, l.store)
	if err != nil {
		return err
	}
	probe(listed)
	maps.DeleteFunc(seen, func(id ulid.ULID, _ *observation) bool { return !present[id] })
	if err := ctx.Err(); err != nil {
		return err
	}
	maps.DeleteFunc(l.listing.reported, func(id ulid.ULID, _ bool) bool { return !present[id] })
	l.pruneRetries()
	l.backOff(previous)
	l.publishUnreadable(c)
	return nil
}

// due reports whether an observation must be refreshed.
func (p prober) due(id ulid.ULID, o *observation) bool {
	if o == nil || o.at.IsZero() {
		return true
	}
	if o.err != nil {
		return time.Since(o.at) >= o.backoff
	}
	b, listed := p.catalog.Find(id)
	switch {
	// The block has been adopted since it was examined.
	case listed && o.sizes == nil && o.broken == nil:
		return true
	case !listed && o.meta != nil && !p.wanted(o.meta):
		return false // It belongs to another cluster, and meta.json does not change.
	case !listed && o.meta == nil && !o.marked():
		return true // It may be the result of a compaction whose inputs are marked by now.
	case !listed && o.meta == nil && o.mark.Details == bucket.Emptied:
		return false // Only the mark is left, which is never deleted.
	case listed && b.Proof == 0 && (b.MaxTime > p.catalog.Cutoff || b.Health != bucket.Healthy):
		return time.Since(o.at) >= listInterval
	}
	return time.Since(o.at) >= probeInterval
}

func (l *leader) removeMarks(ctx context.Context, ids []ulid.ULID) (failed error) {
	for _, id := range ids {
		if err := bucket.Unmark(ctx, l.store, id); err != nil {
			failed = err
			continue
		}
		l.listing.seen[id].mark = nil
		l.opts.Logger.Info("Removed the deletion mark of a block that is still needed", "block", id)
	}
	return failed
}

// reportForeignChanges logs and counts the changes that another program has made to the cluster's
// blocks.
func (l *leader) reportForeignChanges(r *review) {
	compacted := slices.DeleteFunc(r.compacted, func(id ulid.ULID) bool { return l.listing.reported[id] })
	for _, id := range compacted {
		l.listing.reported[id] = true
	}
	for action, ids := range map[string][]ulid.ULID{"marked for deletion": r.markedByOthers, "compacted": compacted} {
		if len(ids) > 0 {
			l.metrics.foreign.Add(float64(len(ids)))
			l.opts.Logger.Error("Another program has changed this cluster's blocks in object storage; exclude them from Thanos Compact",
				"action", action, "blocks", len(ids), "first", ids[0])
		}
	}
}

// knownMetas returns the cached meta.json of each block for which the last listing found one.
func (l *leader) knownMetas(blocks []bucket.Block) (metas []*bucket.Meta) {
	for _, b := range blocks {
		if o := l.listing.seen[b.ULID]; o != nil && o.meta != nil {
			metas = append(metas, o.meta)
		}
	}
	return metas
}
