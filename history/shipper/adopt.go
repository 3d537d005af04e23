// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// AdoptRequest selects blocks for adoption, which transfers them to the cluster. If Blocks and
// Match are empty, it selects all read-only blocks that the cluster queries.
type AdoptRequest struct {
	Blocks []ulid.ULID
	Match  []*labels.Matcher // Matched against the external labels of each block.
	// DiscardDeletes rejects the deletes inherited from earlier clusters instead of confirming
	// them.
	DiscardDeletes bool
	DryRun         bool
	// Plan, if set, must equal the ID of the resulting AdoptPlan. This ensures that the adoption
	// has the effects that a dry run showed.
	Plan string
}

// AdoptPlan describes the effects of an adoption.
type AdoptPlan struct {
	// ID is a hash that changes with the blocks, their effects, the deletes and the retention.
	ID        string      `json:"id"`
	Labels    string      `json:"labels"`    // The cluster's external labels.
	Retention string      `json:"retention"` // The bucket's retention; empty if blocks never expire.
	Blocks    []AdoptItem `json:"blocks"`
	// Deletes describe the inherited deletes that are confirmed or discarded.
	Deletes  []string `json:"deletes,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	// DeletionDelay is the time after which the adoption deletes blocks.
	DeletionDelay time.Duration `json:"deletion_delay_ns,omitzero"`
}

// AdoptItem is a block and the effect of its adoption.
type AdoptItem struct {
	BlockInfo
	// Effect is "keep", "rewrite" (recorded deletes or the retention policy may remove samples),
	// "delete" (deletes remove all samples), "expire", or "clean up" (its writer had already replaced
	// or emptied it).
	Effect string `json:"effect"`
}

// Adopt makes blocks writable for the cluster, so that its deletes and retention remove their
// samples.
func (a *Admin) Adopt(ctx context.Context, r AdoptRequest) (*AdoptPlan, error) {
	err := a.await(ctx, "the leader has not listed the bucket yet; a majority of the nodes needs access to it, and all need this version",
		func(c bucket.Catalog) bool { return c.Listed && c.InheritedFor == bucket.ScopeOf(a.opts.Labels()) })
	s, unreachable := a.survey(ctx, r.selects)
	if err = cmp.Or(unreachable, err); err != nil {
		return nil, err
	}
	plan := &AdoptPlan{Labels: s.identity.labels.String(), Blocks: []AdoptItem{}, DeletionDelay: s.catalog.Expiry.State().DeletionDelay()}
	if retention := bucketRetention(a.opts.FSM); retention > 0 {
		plan.Retention = model.Duration(retention).String()
	}
	blocks, err := s.adoptable(r)
	if err != nil {
		return nil, err
	}
	// The replicated cutoffs lag behind the clock until the cluster has recent samples.
	horizon, policy := expiryHorizon(a.opts), s.catalog.Expiry.Policy().At(now(a.opts.Cluster).UnixMilli())
	for _, b := range blocks {
		plan.Blocks = append(plan.Blocks, AdoptItem{s.describe(b.ULID), effectOn(s.catalog, b, horizon, policy)})
	}
	sortByTime(plan.Blocks, func(b AdoptItem) BlockInfo { return b.BlockInfo })
	more, err := s.deletesUnderOtherLabels(ctx, blocks)
	if err != nil {
		return nil, err
	}
	s.catalog.InheritedMasks = slices.Concat(s.catalog.InheritedMasks, more)
	review := s.reviewInherited(plan, r.DiscardDeletes)
	plan.Warnings = append(expiringSeries(plan.Blocks, policy), s.activeWriters(blocks)...)
	if s.catalog.Record == "" {
		plan.Warnings = append(plan.Warnings, "the cluster has not been able to write to the bucket, and removes nothing until it can")
	}
	h := sha256.New()
	fmt.Fprintln(h, plan.Labels, plan.Retention, plan.Deletes)
	fmt.Fprint(h, policy.Hash())
	for _, b := range plan.Blocks {
		fmt.Fprintln(h, b.ULID, b.Effect)
	}
	plan.ID = fmt.Sprintf("%x", h.Sum(nil)[:8])
	if r.Plan != "" && r.Plan != plan.ID {
		return nil, fmt.Errorf("%w: the plan has changed since it was shown; nothing was adopted, run the command again", ErrInvalid)
	}
	var changes kv.Changes
	if len(blocks) > 0 {
		bucket.AddBlocks(&changes, ulid.Make(), blocks...)
	}
	if len(plan.Deletes) > 0 {
		bucket.SetReview(&changes, review)
	}
	if len(more) > 0 {
		bucket.SetInheritedMasks(&changes, s.catalog.InheritedMasks)
	}
	if r.DryRun || changes.Empty() {
		return plan, nil
	}
	if err := put(ctx, a.opts.Cluster.Requests, kv.Unfenced, changes); err != nil {
		return nil, err
	}
	a.opts.Logger.Info("Adopted blocks in object storage",
		"blocks", len(blocks), "inherited_deletes", len(plan.Deletes), "discarded", r.DiscardDeletes)
	return plan, nil
}

// selects reports whether the request names a block explicitly.
func (r AdoptRequest) selects(m *bucket.Meta) bool {
	return slices.Contains(r.Blocks, m.ULID) ||
		len(r.Match) > 0 && !slices.ContainsFunc(r.Match, func(x *labels.Matcher) bool { return !x.Matches(m.Thanos.Labels[x.Name]) })
}

// adoptable returns the catalog entries of the selected blocks as they are after the adoption.
func (s *survey) adoptable(r AdoptRequest) (blocks []bucket.Block, err error) {
	for _, id := range r.Blocks {
		if o := s.seen[id]; o == nil || o.err == nil && (o.meta == nil || o.meta.Thanos.Downsample.Resolution != 0) {
			return nil, fmt.Errorf("%w: block %s does not exist, has no readable meta.json, or is downsampled", ErrInvalid, id)
		}
	}
	explicit := len(r.Blocks)+len(r.Match) > 0
	for _, id := range s.ids {
		o, named := s.seen[id], slices.Contains(r.Blocks, id)
		b, listed := s.catalog.Find(id)
		if o.err != nil && (listed || named || o.meta != nil) {
			return nil, fmt.Errorf("block %s: %w", id, o.err)
		}
		if o.meta == nil || explicit && !r.selects(o.meta) || b.Writable(s.identity.scope) {
			continue
		}
		if !listed {
			var readable bool
			b, readable = s.identity.classify(o.meta)
			b.Sizes, b.Health, b.NoCompact = o.sizes, o.health(), o.noCompact
			adoptedByDefault := readable && !b.Writable(s.identity.scope)
			selected := explicit || adoptedByDefault
			downsampled := o.meta.Thanos.Downsample.Resolution != 0
			if !selected || downsampled {
				continue
			}
			// A block with a deletion mark may hold deleted samples, so it is only put back into
			// service if the request names its ULID.
			if !named {
				b.Proof, b.Successor = s.leftoverProof(o)
				unexplainedMark := b.Proof == 0 && o.marked()
				if unexplainedMark {
					continue
				}
			}
		}
		b.Scope = s.identity.scope
		if b.Owner != bucket.Own {
			b.Owner = bucket.Adopted
		}
		blocks = append(blocks, b)
	}
	if len(blocks) == 0 && len(r.Match) > 0 {
		return nil, fmt.Errorf("%w: the selector matches no block that could be adopted; `deucalion bucket ls` shows the labels", ErrInvalid)
	}
	return blocks, nil
}

// leftoverProof returns the proof and the successor for a block that its writer would have deleted
// if it had kept running. The proof is 0 for any other block.
func (s *survey) leftoverProof(o *observation) (bucket.RemovalProof, ulid.ULID) {
	id := o.meta.ULID
	successor := s.successorOf(o.meta)
	superseded := !successor.IsZero() || slices.Contains(s.catalog.Redundant, id)
	if superseded {
		return bucket.Superseded, successor
	}
	if !o.marked() || o.mark.Proof == nil {
		return 0, ulid.ULID{}
	}
	if o.mark.Proof.Reason == bucket.Expired.String() {
		// The block is revived unless it is also outside this cluster's retention.
		return bucket.Expired, ulid.ULID{}
	}
	// The deletion mark of an emptied block names the block itself and all blocks that were
	// compacted into it.
	for _, other := range s.seen {
		markHasProof := other.marked() && other.mark.Proof != nil
		if markHasProof && slices.Contains(other.mark.Proof.Sources, id) {
			return bucket.Deleted, ulid.ULID{}
		}
	}
	return 0, ulid.ULID{}
}

// effectOn returns the AdoptItem.Effect of adopting b.
func effectOn(c bucket.Catalog, b bucket.Block, horizon int64, policy expiry.Policy) string {
	switch pending := c.Pending(b); {
	case b.Proof == bucket.Superseded || b.Proof == bucket.Deleted:
		return "clean up"
	case beyondRetention(b, horizon):
		return "expire"
	case b.NoCompact:
		return "keep"
	case pending.CoversBlock(b):
		return "delete"
	case len(pending) > 0, b.MinTime < policy.HighestCutoff():
		return "rewrite"
	}
	return "keep"
}

// expiringSeries returns a warning for each rule of the policy that reaches a block to be
// rewritten. The effect "rewrite" alone would not show that a block may lose all of its samples.
func expiringSeries(blocks []AdoptItem, policy expiry.Policy) (out []string) {
	for _, rule := range policy {
		reached := 0
		for _, b := range blocks {
			if b.Effect == "rewrite" && b.MinTime < rule.Cutoff {
				reached++
			}
		}
		if reached == 0 {
			continue
		}
		series := "the series under the rule " + rule.Selector()
		if rule.IsDefault() {
			series = "all series that match no rule of the retention policy"
		}
		out = append(out, fmt.Sprintf("in %d of the blocks, the samples before %s will be DELETED for %s, because of the retention of %s",
			reached, timeutil.FormatMillis(rule.Cutoff), series, expiry.FormatRetention(rule.Retention)))
	}
	return out
}

// deletesUnderOtherLabels returns the deletes that other clusters recorded under the external
// labels of the given blocks, if those labels differ from this cluster's.
func (s *survey) deletesUnderOtherLabels(ctx context.Context, blocks []bucket.Block) (masks []bucket.Mask, err error) {
	byScope := map[bucket.Scope]map[string]ownerRecord{}
	err = s.store.Iter(ctx, recordDir, func(name string) error {
		record, err := readRecord(ctx, s.store, name)
		if errors.Is(err, errBadRecord) {
			return nil
		}
		writer := identity{labels: labels.FromMap(record.Labels)}
		scope := bucket.ScopeOf(writer.labels)
		if scope == s.identity.scope || name == recordName(s.catalog, scope) ||
			!slices.ContainsFunc(blocks, func(b bucket.Block) bool {
				_, matches := writer.extraLabels(s.seen[b.ULID].meta)
				return matches
			}) {
			return err
		}
		if byScope[scope] == nil {
			byScope[scope] = map[string]ownerRecord{}
		}
		byScope[scope][name] = record
		return err
	})
	for _, scope := range slices.Sorted(maps.Keys(byScope)) {
		masks = append(masks, inheritedMasks(byScope[scope], math.MaxInt64)...)
	}
	decided := slices.Concat(s.catalog.Review.Confirmed, s.catalog.Review.Discarded)
	return slices.DeleteFunc(masks, func(m bucket.Mask) bool {
		return slices.Contains(decided, m.Record) || hasMask(s.catalog.InheritedMasks, m)
	}), err
}

// reviewInherited adds the inherited deletes that need a decision to the plan, and returns the
// review that records the decision.
func (s *survey) reviewInherited(plan *AdoptPlan, discard bool) bucket.Review {
	old := s.catalog.Review
	review := bucket.Review{Confirmed: slices.Clone(old.Confirmed), Discarded: slices.Clone(old.Discarded)}
	decided := &review.Confirmed
	if discard {
		decided = &review.Discarded
	}
	for _, m := range s.catalog.InheritedMasks {
		if !discard && slices.Contains(old.Confirmed, m.Record) {
			continue
		}
		if !slices.Contains(*decided, m.Record) {
			*decided = append(*decided, m.Record)
		}
		var selectors []string
		for _, matchers := range m.Selectors {
			var parts []string
			for _, x := range matchers {
				parts = append(parts, x.String())
			}
			selectors = append(selectors, "{"+strings.Join(parts, ", ")+"}")
		}
		plan.Deletes = append(plan.Deletes, fmt.Sprintf("%s from %s to %s, deleted at %s",
			strings.Join(selectors, " or "), timeutil.FormatMillis(max(m.Mint, 0)), timeutil.FormatMillis(m.Maxt), timeutil.FormatMillis(m.Time)))
	}
	return review
}

// activeWriters returns a warning for each writer of the blocks that may still be running.
func (s *survey) activeWriters(blocks []bucket.Block) (out []string) {
	for _, b := range blocks {
		m := s.seen[b.ULID].meta
		if b.Owner == bucket.Adopted && time.Since(m.Thanos.UploadTime) < 3*time.Hour {
			out = append(out, fmt.Sprintf("%s uploaded blocks with the labels %s within the last three hours; make sure that it is stopped",
				s.describe(b.ULID).Writer, labels.FromMap(m.Thanos.Labels)))
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}
