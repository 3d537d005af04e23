// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/storage/blockdedup"
)

// originOf returns the current position in the cluster's log.
func originOf(f *fsm.FSM) bucket.Origin {
	o := bucket.Origin{Version: bucket.OriginVersion, Cluster: f.Settings().ClusterID, Time: time.Now().UnixMilli()}
	o.Index, _ = f.Applied()
	for _, t := range f.Terms() {
		if t.Index <= o.Index {
			o.Terms = append(o.Terms, t)
		}
	}
	return o
}

// sharedIndex returns the highest index up to which the log of an origin equals this cluster's log.
// past reports whether the origin lies in this cluster's past. If it does not, the origin is a
// clone, or a state that a disk rollback has discarded.
func sharedIndex(f *fsm.FSM, o *bucket.Origin) (index uint64, past bool) {
	applied, _ := f.Applied()
	index = min(applied, f.Terms().Shared(o.Index, o.Terms))
	return index, index == o.Index
}

// writtenAt returns the value of bucket.Block.Written for a block.
func writtenAt(m *bucket.Meta) int64 {
	switch o := m.Origin(); {
	case o == nil || o.Adopted:
		return 0
	case o.Version == 0:
		return m.Thanos.UploadTime.UnixMilli()
	default:
		return o.Time
	}
}

// identity decides which blocks belong to a cluster.
type identity struct {
	clusters []string // The IDs that the cluster has had; see bucket.State.Clusters.
	labels   labels.Labels
	scope    bucket.Scope
	replica  []string // Names of the replica labels that a block may have in addition.
	history  bucket.LabelHistory
	shared   func(*bucket.Origin) (index uint64, past bool)
}

func identityOf(o Options, c bucket.Catalog, external labels.Labels) identity {
	id := identity{
		clusters: c.Clusters, labels: external, scope: bucket.ScopeOf(external),
		replica: slices.Concat(blockdedup.CommonLabels, o.FSM.Settings().ReplicaLabelNames()),
		shared:  func(origin *bucket.Origin) (uint64, bool) { return sharedIndex(o.FSM, origin) },
	}
	// A label that is in this node's configuration file but not in effect differs between the
	// nodes, so it is a replica label.
	o.FileLabels().Range(func(l labels.Label) { id.replica = append(id.replica, l.Name) })
	id.history = id.currentHistory(c)
	return id
}

// extraLabels returns the labels of a block that are neither the cluster's nor replica labels. ok
// is false if the block lacks one of the cluster's labels.
func (id identity) extraLabels(m *bucket.Meta) (extra []string, ok bool) {
	ok = true
	id.labels.Range(func(l labels.Label) { ok = ok && m.Thanos.Labels[l.Name] == l.Value })
	for name := range m.Thanos.Labels {
		if !id.labels.Has(name) && !slices.Contains(id.replica, name) {
			extra = append(extra, name)
		}
	}
	return extra, ok
}

// replicaOf returns the value of bucket.Block.Replica for a block of another writer.
func (id identity) replicaOf(m *bucket.Meta) string {
	b := labels.NewBuilder(labels.FromMap(m.Thanos.Labels))
	id.labels.Range(func(l labels.Label) { b.Del(l.Name) })
	if rest := b.Labels(); !rest.IsEmpty() {
		return rest.String()
	}
	return ""
}

// classify returns the catalog entry for a block, without its sizes and health. readable is false
// if the block is not part of the cluster's long-term storage.
func (id identity) classify(m *bucket.Meta) (b bucket.Block, readable bool) {
	b = bucket.Block{ULID: m.ULID, MinTime: m.MinTime, MaxTime: m.MaxTime, Written: writtenAt(m), Lineage: m.Precedence()}
	o := m.Origin()
	b.Imported = o != nil && o.Imported
	extra, matches := id.extraLabels(m)
	labelsMatch := matches && len(extra) == 0 || id.readsFormer(m)
	readable = labelsMatch && m.Thanos.Downsample.Resolution == 0
	b.Owner, b.Scope, b.Replica = bucket.Foreign, id.scope, id.replicaOf(m)
	if o == nil || !id.hasClusterID(o.Cluster) {
		return b, readable
	}
	index, past := id.shared(o)
	if past { // The part of a clone may lack samples that only the clone has deleted.
		b.Lineage = o.Lineage
	}
	switch scope := bucket.ScopeOf(labels.FromMap(m.Thanos.Labels)); {
	case o.Adopted:
		if readable {
			b.Owner, b.Index = bucket.Adopted, index
		}
	// A block with a diverged log and other labels comes from a relabeled clone, which counts as
	// another cluster.
	case past || scope == id.scope:
		b.Owner, b.Scope, b.Index, b.Replica = bucket.Own, scope, index, ""
		b.Mirror = past && (o.Mirror || o.Version == 0 && !o.Imported)
		return b, true
	}
	return b, readable
}

// needs reports whether a block must be examined beyond its meta.json. The deletion mark of a block
// with former labels decides whether it is a gap.
func (id identity) needs(m *bucket.Meta) bool {
	_, readable := id.classify(m)
	_, isFormer := id.formerOf(m)
	return readable || isFormer && m.Thanos.Downsample.Resolution == 0
}

// hasClusterID reports whether this cluster has had the given ID, or was recovered from a cluster
// that had it.
func (id identity) hasClusterID(cluster string) bool {
	return slices.ContainsFunc(id.clusters, func(own string) bool { return own == cluster || gossip.Replaces(own, cluster) })
}
