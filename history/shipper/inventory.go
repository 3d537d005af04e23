// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"cmp"
	"context"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// Inventory describes all blocks in the bucket, and the blocks in the catalog that are missing from
// the bucket.
type Inventory struct {
	Labels   string      `json:"labels"` // The cluster's external labels.
	Blocks   []BlockInfo `json:"blocks"` // Sorted by time.
	Warnings []string    `json:"warnings,omitempty"`
}

// BlockInfo describes one block. Its times and labels are empty if they cannot be read.
type BlockInfo struct {
	ULID    ulid.ULID `json:"ulid"`
	MinTime int64     `json:"min_time"`
	MaxTime int64     `json:"max_time"`
	Bytes   int64     `json:"bytes"`
	Labels  string    `json:"labels"`
	// Owner is "own", "adopted", "foreign" (read-only), or "other" for a block that the cluster
	// ignores.
	Owner string `json:"owner"`
	State string `json:"state"`
	// Needed reports that the block is, or may be, part of the cluster's long-term storage.
	Needed bool `json:"needed"`
	// Writer is the ID of the Deucalion cluster that wrote the block, or else its Thanos source.
	Writer string `json:"writer"`
}

// survey is the result of examining every block in the bucket, without using cached state.
type survey struct {
	store    bucket.TimeoutBucket
	catalog  bucket.Catalog
	identity identity
	seen     map[ulid.ULID]*observation
	ids      []ulid.ULID
}

// survey examines the bucket. It fully examines the blocks that the cluster reads and those that
// wanted selects. Of other blocks it reads only meta.json.
func (a *Admin) survey(ctx context.Context, wanted func(*bucket.Meta) bool) (*survey, error) {
	c, store, err := a.open(ctx)
	if err != nil {
		return nil, err
	}
	s := &survey{store: store, catalog: c, identity: identityOf(a.opts, c, a.opts.Labels())}
	if s.ids, err = bucket.IDs(ctx, store); err != nil {
		return nil, err
	}
	for _, b := range slices.Concat(c.Blocks, c.Retired) {
		s.ids = append(s.ids, b.ULID)
	}
	slices.SortFunc(s.ids, ulid.ULID.Compare)
	s.ids = slices.Compact(s.ids)
	s.seen = prober{store: store, catalog: c, wanted: func(m *bucket.Meta) bool {
		return s.identity.needs(m) || wanted(m)
	}}.probeAll(ctx, s.ids)
	return s, ctx.Err()
}

// Inventory describes every block in the bucket or in the catalog.
func (a *Admin) Inventory(ctx context.Context) (*Inventory, error) {
	s, err := a.survey(ctx, func(*bucket.Meta) bool { return false })
	if err != nil {
		return nil, err
	}
	out := &Inventory{
		Labels: s.identity.labels.String(), Blocks: []BlockInfo{}, Warnings: summary(s.catalog, s.identity.scope, 0).Warnings,
	}
	for _, id := range s.ids {
		out.Blocks = append(out.Blocks, s.describe(id))
	}
	sortByTime(out.Blocks, func(b BlockInfo) BlockInfo { return b })
	return out, nil
}

func sortByTime[T any](list []T, info func(T) BlockInfo) {
	slices.SortStableFunc(list, func(a, b T) int { return cmp.Compare(info(a).MinTime, info(b).MinTime) })
}

func (s *survey) describe(id ulid.ULID) BlockInfo {
	o := s.seen[id]
	b, listed := s.catalog.Find(id)
	readable := listed
	info := BlockInfo{ULID: id, Owner: "other"}
	if m := o.meta; m != nil {
		if !listed {
			b, readable = s.identity.classify(m)
		}
		info.Labels, info.Writer, info.Bytes = labels.FromMap(m.Thanos.Labels).String(), m.Thanos.Source, m.Bytes()
		if origin := m.Origin(); origin != nil {
			info.Writer = origin.Cluster
		}
	}
	info.MinTime, info.MaxTime = b.MinTime, b.MaxTime
	info.Bytes = cmp.Or(info.Bytes, b.Bytes(), bucket.Block{Sizes: o.sizes}.Bytes())
	if readable {
		if info.Owner = b.Owner.String(); readOnly(b, s.identity.scope) {
			info.Owner = bucket.Foreign.String()
		}
	}
	if info.State = s.unlistedState(id, readable); listed {
		info.State = s.listedState(b)
	}
	info.Needed = listed && b.Proof == 0 && !s.catalog.Pending(b).CoversBlock(b) ||
		!listed && !o.marked() && (readable || o.badMeta != nil || o.err != nil || s.hasFormerLabels(o)) ||
		!listed && s.isDisputed(id)
	return info
}

func (s *survey) isDisputed(id ulid.ULID) bool {
	return slices.ContainsFunc(s.catalog.Gaps, func(g bucket.Gap) bool { return g.ULID == id && g.Disputed })
}

// hasFormerLabels reports whether a change of the labels has excluded a block that is not forgotten.
func (s *survey) hasFormerLabels(o *observation) bool {
	if o.meta == nil {
		return false
	}
	group, ok := s.identity.groupOf(o.meta, s.catalog.Forgotten)
	return ok && !group.Downsampled
}

func (s *survey) listedState(b bucket.Block) string {
	o := s.seen[b.ULID]
	switch {
	case o.err != nil:
		return "unreachable: " + o.err.Error()
	case b.Proof != 0 && !b.Writable(s.identity.scope):
		return b.Proof.String() + ", awaits adoption"
	case b.Proof != 0 && o.marked():
		return b.Proof.String() + ", removal after " + timeutil.FormatMillis(o.mark.DeletionTime*1000+s.catalog.Expiry.State().DeletionDelay().Milliseconds())
	case b.Proof != 0:
		return b.Proof.String()
	case o.gone:
		return "missing"
	case o.broken != nil:
		return o.broken.Error()
	case b.Health == bucket.Corrupt:
		return b.Health.String()
	case o.meta == nil:
		return bucket.NoMeta.String()
	case (b.Masked || b.RuleMatch) && !b.Writable(s.identity.scope):
		return "ok, deletes await adoption"
	case o.noCompact:
		return "ok, no-compact mark"
	case b.Masked, b.RuleMatch:
		return "ok, deletes pending"
	}
	return "ok"
}

func (s *survey) unlistedState(id ulid.ULID, readable bool) string {
	o := s.seen[id]
	switch {
	case o.err != nil:
		return "unreachable: " + o.err.Error()
	case s.isDisputed(id):
		return "disputed: marked for deletion, but has samples that no other block has"
	case o.meta == nil && o.marked():
		return "deleted"
	case o.marked():
		return "marked for deletion"
	case o.badMeta != nil:
		return o.badMeta.Error()
	case o.meta == nil:
		return "partial: no meta.json"
	case o.meta.Thanos.Downsample.Resolution != 0:
		return "downsampled"
	case !readable && s.hasFormerLabels(o):
		return "earlier labels: adopt or forget"
	case !readable:
		return "other labels"
	case !s.successorOf(o.meta).IsZero():
		return "duplicate of other blocks"
	}
	return "new: queried after the next listing"
}

// successorOf returns an intact block of the catalog that replaces m, or the zero ULID.
func (s *survey) successorOf(m *bucket.Meta) ulid.ULID {
	for _, b := range slices.Concat(s.catalog.Blocks, s.catalog.Retired) {
		o := s.seen[b.ULID]
		if !b.Overlaps(m.MinTime, m.MaxTime-1) || !o.conclusive() || o.health() != bucket.Healthy || !b.Readable() {
			continue
		}
		if !replacesUnmarked(o.meta) && !s.seen[m.ULID].marked() {
			continue
		}
		sources := o.meta.Sources()
		if n := len(m.Sources()); n > 0 && n < len(sources) && !slices.ContainsFunc(m.Sources(), func(id ulid.ULID) bool {
			return !slices.Contains(sources, id)
		}) {
			return b.ULID
		}
	}
	return ulid.ULID{}
}
