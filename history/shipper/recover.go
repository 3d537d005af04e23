// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/blockdedup"
)

// DescribeRange returns the part of the catalog that a backup records, or nil if the cluster has
// never used a bucket. It has the blocks that overlap [mint, maxt], and the deletes that may affect
// those blocks or that range.
func DescribeRange(r *bucket.CatalogReader, mint, maxt int64) (*client.LongTerm, error) {
	c, err := r.Get()
	if err != nil || c.First == math.MaxInt64 {
		return nil, err
	}
	var inRange []bucket.Block
	first, last := mint, maxt
	for _, b := range c.Blocks {
		if b.Overlaps(mint, maxt) {
			inRange = append(inRange, b)
			first, last = min(first, b.MinTime), max(last, b.MaxTime-1)
		}
	}
	isRelevant := func(x fsm.Change) bool { return x.Mint <= last && first <= x.Maxt }
	relevant := func(masks []bucket.Mask) []bucket.Mask {
		return slices.DeleteFunc(slices.Clone(masks), func(m bucket.Mask) bool { return !isRelevant(m.Change) })
	}
	listed := bucket.EncodeBlocks(inRange)
	out := &client.LongTerm{Kept: c.Kept, Blocks: listed, Deletes: relevant(c.Masks), Inherited: relevant(c.InheritedMasks)}
	for _, x := range c.Changes {
		if len(x.Selectors) > 0 && isRelevant(x) {
			out.Deletes = append(out.Deletes, new(leader).maskOf(c.Blocks, x))
		}
	}
	return out, nil
}

// Source identifies the cluster whose long-term storage a restore reads.
type Source struct {
	Labels labels.Labels
	// Backup is the log position of the cluster at its backup, or nil if there is no backup.
	Backup *bucket.Origin
	// LongTerm is the catalog that the backup recorded, or nil if it recorded none.
	LongTerm *client.LongTerm
	// ReplicaLabels are accepted in addition to the common replica labels, such as "replica".
	ReplicaLabels []string
	// Target is the ID of the cluster that is being restored into.
	Target string
}

// Recovered is the reconstructed long-term storage of a Source.
type Recovered struct {
	// Catalog has the blocks, without their sizes, and the deletes that they do not reflect. The
	// backup has the samples of the Mirror blocks from the start of the local retention on.
	Catalog bucket.Catalog
	// Listed are the blocks that the cluster queried at the time of the backup.
	Listed []bucket.Block
	// Unmatched are the blocks that are excluded only because they have additional labels.
	Unmatched []*bucket.Meta
	// HasRecord reports that the bucket has the owner record of the cluster that made the backup.
	HasRecord bool
	// Rejected names the owner records whose deletes are not applied, because an operator has
	// discarded them or because a trial cluster made them.
	Rejected []string
	// Relabeled are the blocks that the source cluster wrote under other external labels. They are
	// excluded because no backup proves that the cluster queried them.
	Relabeled []*bucket.Meta
}

// Recover reconstructs the catalog of a cluster from its backup, the owner records in a bucket, and
// the unmarked blocks of that bucket.
func Recover(ctx context.Context, in objstore.BucketReader, metas []*bucket.Meta, s Source) (r *Recovered, err error) {
	r = &Recovered{}
	records, err := readRecords(ctx, in, s)
	if err != nil {
		return nil, err
	}
	if s.LongTerm != nil {
		if r.Listed, err = bucket.DecodeBlocks(s.LongTerm.Blocks); err != nil {
			return nil, err
		}
	}
	for _, m := range metas {
		for _, record := range records {
			if o := m.Origin(); s.Backup == nil && o != nil && sameCluster(o.Cluster, record.Origin.Cluster) &&
				!Matches(m, s.Labels, s.ReplicaLabels) {
				r.Relabeled = append(r.Relabeled, m)
				break
			}
		}
	}
	r.addBlocks(s, metas, r.addDeletes(s, records))
	for _, name := range slices.Sorted(maps.Keys(records)) {
		if len(records[name].Deletes) > 0 && !slices.ContainsFunc(r.Catalog.InheritedMasks, func(m bucket.Mask) bool {
			return m.Record == name
		}) {
			r.Rejected = append(r.Rejected, name)
		}
	}
	return r, nil
}

func readRecords(ctx context.Context, in objstore.BucketReader, s Source) (map[string]ownerRecord, error) {
	// If the labels select one replica of an HA pair, the deletes of the cluster that served the
	// whole pair still apply.
	pair := labels.NewBuilder(s.Labels).Del(blockdedup.CommonLabels...).Del(s.ReplicaLabels...).Labels()
	exact, ofPair := recordPrefix(bucket.ScopeOf(s.Labels)), recordPrefix(bucket.ScopeOf(pair))
	records := map[string]ownerRecord{}
	err := in.Iter(ctx, recordDir, func(name string) error {
		if !strings.HasPrefix(name, exact) && !strings.HasPrefix(name, ofPair) || !strings.HasSuffix(name, ".json") {
			return nil
		}
		record, err := readRecord(ctx, in, name)
		if errors.Is(err, errBadRecord) {
			return fmt.Errorf("%w; repair the object, or remove it to restore without its deletes", err)
		}
		records[name] = record
		return err
	})
	return records, err
}

// Matches reports whether a block has the external labels of a cluster, apart from replica labels.
func Matches(m *bucket.Meta, external labels.Labels, replicaLabels []string) bool {
	extra, ok := Source{Labels: external, ReplicaLabels: replicaLabels}.identity(nil, nil, bucket.Origin{}).extraLabels(m)
	return ok && len(extra) == 0
}

// IsRecordOf reports whether the owner record with the given object name is that of a cluster.
func IsRecordOf(record, clusterID string) bool {
	_, id, _ := strings.Cut(strings.TrimPrefix(record, recordDir), "-") // The scope comes first.
	return sameCluster(strings.TrimSuffix(id, ".json"), clusterID)
}

// sameCluster reports whether two IDs are equal apart from forced recoveries.
func sameCluster(a, b string) bool {
	return identity{clusters: []string{a}}.hasClusterID(b) || identity{clusters: []string{b}}.hasClusterID(a)
}

// addDeletes fills in the masks of r.Catalog, and returns the log position that their indexes refer
// to. It modifies records: those of the source and the target keep only their Discarded lists.
func (r *Recovered) addDeletes(s Source, records map[string]ownerRecord) (state bucket.Origin) {
	var own ownerRecord
	if s.Backup != nil {
		state = *s.Backup
	}
	for name, record := range records {
		switch {
		case s.Backup != nil && sameCluster(record.Origin.Cluster, state.Cluster):
			own, r.HasRecord = record, true
			for i := range own.Deletes {
				own.Deletes[i].Record = name
			}
			records[name] = ownerRecord{Discarded: record.Discarded, Created: math.MaxInt64}
		case sameCluster(record.Origin.Cluster, s.Target) && (s.Backup != nil || len(records) > 1):
			// The target outlives every source, which must not make the source look like a trial.
			records[name] = ownerRecord{Discarded: record.Discarded, Created: math.MaxInt64}
		}
	}
	c := &r.Catalog
	if s.LongTerm != nil {
		c.Masks = slices.Clone(s.LongTerm.Deletes)
		c.InheritedMasks = slices.DeleteFunc(slices.Clone(s.LongTerm.Inherited), func(m bucket.Mask) bool {
			return slices.Contains(own.Discarded, m.Record)
		})
	}
	lastSeen := max(state.Time, own.Origin.Time)
	for _, m := range inheritedMasks(records, math.MaxInt64) {
		// A cluster that ran alongside the source was a trial, regardless of which one ran longer.
		trial := m.Time >= own.Created && records[m.Record].Created <= lastSeen
		if !trial && !slices.ContainsFunc(c.InheritedMasks, func(x bucket.Mask) bool {
			return x.Record == m.Record && x.Index == m.Index
		}) {
			c.InheritedMasks = append(c.InheritedMasks, m)
		}
	}
	// After a disk rollback, the record refers to a diverged log, so its deletes can only be
	// ordered by time.
	sameLog := len(state.Terms) == 0 || state.Terms.Shared(own.Origin.Index, own.Origin.Terms) >= min(state.Index, own.Origin.Index)
	for _, m := range own.Deletes {
		switch {
		case slices.ContainsFunc(c.Masks, func(x bucket.Mask) bool { return x.Index == m.Index && (sameLog || x.Time == m.Time) }):
		case sameLog:
			c.Masks = append(c.Masks, m)
		case own.Origin.Time > state.Time:
			c.InheritedMasks = append(c.InheritedMasks, m)
		}
	}
	if sameLog && own.Origin.Index > state.Index {
		return own.Origin
	}
	return state
}

// identity returns the identity with which the source cluster classified blocks at the log position
// state.
func (s Source) identity(metas []*bucket.Meta, listed map[ulid.ULID]bucket.Block, state bucket.Origin) identity {
	id := identity{labels: s.Labels, scope: bucket.ScopeOf(s.Labels)}
	if s.Backup != nil {
		id.clusters = []string{state.Cluster}
	}
	if !s.Labels.IsEmpty() {
		id.replica = slices.Concat(blockdedup.CommonLabels, s.ReplicaLabels)
	}
	// Older backups do not record the terms of their log. Use the terms of the block that the
	// cluster wrote last.
	terms, newest := state.Terms, time.Time{}
	for _, m := range metas {
		if o := m.Origin(); len(state.Terms) == 0 && o != nil && id.hasClusterID(o.Cluster) && m.Thanos.UploadTime.After(newest) {
			terms, newest = o.Terms, m.Thanos.UploadTime
		}
		if b := listed[m.ULID]; b.Owner == bucket.Foreign && b.Replica != "" {
			extra, _ := id.extraLabels(m)
			id.replica = append(id.replica, extra...)
		}
	}
	id.shared = func(o *bucket.Origin) (uint64, bool) {
		index := min(state.Index, terms.Shared(o.Index, o.Terms))
		return index, index == o.Index
	}
	return id
}

// addBlocks fills in r.Catalog.Blocks and r.Unmatched.
func (r *Recovered) addBlocks(s Source, metas []*bucket.Meta, state bucket.Origin) {
	listed := map[ulid.ULID]bucket.Block{}
	for _, b := range r.Listed {
		listed[b.ULID] = b
	}
	id := s.identity(metas, listed, state)
	blocks := map[ulid.ULID]bucket.Block{}
	var readable []*bucket.Meta
	for _, m := range metas {
		b, ok := id.classify(m)
		if known, isListed := listed[m.ULID]; known.Owner != bucket.Unclassified {
			known.Lineage = b.Lineage
			b, ok = known, true
		} else {
			b.Mirror = s.mirrors(b, m)
			// A rewritten adopted block keeps its original labels, which need not match.
			o := m.Origin()
			ok = ok || isListed || o != nil && o.Adopted && id.hasClusterID(o.Cluster)
		}
		if _, matches := id.extraLabels(m); !ok && matches && m.Origin() == nil && !s.Labels.IsEmpty() {
			r.Unmatched = append(r.Unmatched, m)
		}
		if b.Owner == bucket.Own {
			b.Owner = bucket.Foreign // The deletes of later clusters apply to it.
		}
		if ok {
			blocks[m.ULID], readable = b, append(readable, m)
		}
	}
	for _, m := range withoutDuplicates(readable) {
		r.Catalog.Blocks = append(r.Catalog.Blocks, blocks[m.ULID])
	}
}

// mirrors reports whether a block was made only of local samples, and before the backup.
func (s Source) mirrors(b bucket.Block, m *bucket.Meta) bool {
	// The log index alone does not show the order, because a rollback reuses indexes.
	if s.Backup == nil || max(m.MaxTime, b.Written) > s.Backup.Time {
		return false
	}
	if o := m.Origin(); o != nil {
		return b.Mirror && o.Index <= s.Backup.Index
	}
	// The first release recorded no origin. Its blocks are recognized by their ULID, whose
	// timestamp, unlike in Prometheus, is the end of the block.
	return int64(m.ULID.Time()) == m.MaxTime && maps.Equal(m.Thanos.Labels, s.Labels.Map()) &&
		m.Thanos.UploadTime.UnixMilli() <= s.Backup.Time
}
