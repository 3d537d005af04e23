// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package capacity sets the cluster-wide series limit to the capacity of the smallest node. Every
// node holds every series, so a load that runs one node out of memory would crash the others too.
package capacity

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/attribute"
	"github.com/deucaliondb/deucalion/internal/kv"
)

var (
	// capacityAttr is the node attribute with a node's current capacity.
	capacityAttr = attribute.NewKey[NodeCapacity]("capacity")
	// storedCapacity holds the last known capacity of each member, so that a member that is down
	// still counts, even on nodes that started after it went down.
	storedCapacity = kv.BindJSONMap[NodeCapacity](kv.NodeCapacity)
)

const (
	updateInterval  = 250 * time.Millisecond
	persistInterval = 5 * time.Second
)

// NodeCapacity is the series capacity of one node.
type NodeCapacity struct {
	Series     int64 `json:"series,omitempty"`      // Maximum number of series. 0 means no limit.
	LabelBytes int64 `json:"label_bytes,omitempty"` // Maximum size of all labels. 0 means no limit.
	Short      bool  `json:"short,omitempty"`       // The node is currently low on memory.
}

// node is the part of *cluster.Node that the limiter uses.
type node interface {
	kv.Writer
	ID() string
	Reports() map[string]peers.Report
	Machines() (machines map[string]string, many bool)
}

// limiter keeps the FSM's series limit in line with the members' capacities.
type limiter struct {
	cluster   node
	fsm       *fsm.FSM
	maxSeries int64 // The value of --storage.max-series.
	heap      heapMonitor
}

// Register makes this node reject new series once any member is at capacity. series is this node's
// --storage.max-series, or Auto to derive it from the memory limit. Keep must be called before
// n.Start. The returned function must be called after n.Start, and keeps the limit up to date as
// the members change.
func Register(n *cluster.Node, f *fsm.FSM, series int64, reg prometheus.Registerer) (follow func()) {
	lim := &limiter{cluster: n, fsm: f, maxSeries: series}
	f.LimitSeries(lim.limit())
	gauge := func(name, help string, value func() float64) {
		promauto.With(reg).NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value)
	}
	gauge("deucalion_series_limit",
		"Number of series at which new series are rejected: the capacity of the smallest node in the cluster. +Inf if there is no limit.",
		func() float64 { return orInf(f.SeriesLimit().Series) })
	gauge("deucalion_series_label_bytes", "Total size of the labels of all series, in bytes.",
		func() float64 { return float64(f.LabelBytes()) })
	gauge("deucalion_series_label_bytes_limit",
		"Total label size in bytes at which new series are rejected. +Inf if there is no limit.",
		func() float64 { return orInf(f.SeriesLimit().LabelBytes) })
	gauge("deucalion_series_memory_short", "1 while this node is so low on memory that the cluster rejects new series.",
		func() float64 {
			if lim.heap.underPressure.Load() {
				return 1
			}
			return 0
		})
	capacityAttr.Publish(n, lim.local)
	n.AddLeaderTask(cluster.LeaderTask{Name: "capacity", Every: persistInterval, Do: lim.persist})
	return func() { n.Go(lim.run) }
}

func (lim *limiter) local() NodeCapacity {
	o := localCapacity(lim.maxSeries)
	o.Short = lim.heap.underPressure.Load()
	return o
}

// run updates the series limit until ctx is done.
func (lim *limiter) run(ctx context.Context) {
	for ctx.Err() == nil {
		lim.heap.sample(time.Now())
		lim.fsm.LimitSeries(lim.limit())
		cluster.Sleep(ctx, updateInterval)
	}
}

// limit returns the lowest capacity among the members.
func (lim *limiter) limit() (l fsm.SeriesLimit) {
	reports := lim.cluster.Reports()
	members, _ := lim.cluster.Machines()
	members[lim.cluster.ID()] = ""
	for _, id := range slices.Sorted(maps.Keys(members)) {
		o := lim.capacityOf(id, reports)
		if o.Series > 0 && (l.Series == 0 || o.Series < l.Series) {
			l.Series, l.Node = o.Series, id
		}
		if o.LabelBytes > 0 && (l.LabelBytes == 0 || o.LabelBytes < l.LabelBytes) {
			l.LabelBytes, l.LabelNode = o.LabelBytes, id
		}
		if o.Short {
			l.Short = id
		}
	}
	return l
}

// capacityOf returns a member's current capacity if it has reported one recently, and otherwise its
// last stored capacity.
func (lim *limiter) capacityOf(id string, reports map[string]peers.Report) NodeCapacity {
	if id == lim.cluster.ID() {
		return lim.local()
	}
	if r := attribute.Lookup(capacityAttr, reports, id); r.State == attribute.Present {
		return r.Value
	}
	// A missing or undecodable value is the zero NodeCapacity, which imposes no limit.
	stored, _, _ := storedCapacity.Get(lim.fsm, id)
	return stored
}

// persist is the leader task that stores the capacity of every member in the replicated key-value
// store and deletes the values of former members.
func (lim *limiter) persist(ctx context.Context) error {
	members, _ := lim.cluster.Machines()
	var changes kv.Changes
	store := func(id string, o NodeCapacity) {
		o.Short = false // Memory pressure is transient.
		storedCapacity.Set(&changes, id, o)
	}
	store(lim.cluster.ID(), lim.local())
	for id, report := range lim.cluster.Reports() {
		if r := capacityAttr.Get(report); r.State == attribute.Present {
			store(id, r.Value)
		}
	}
	for _, id := range storedCapacity.IDs(lim.fsm) {
		if _, member := members[id]; !member {
			storedCapacity.Delete(&changes, id)
		}
	}
	changes.DropUnchanged(lim.fsm)
	return lim.cluster.Put(ctx, kv.Unfenced, changes)
}

func orInf(n int64) float64 {
	if n == 0 {
		return math.Inf(1)
	}
	return float64(n)
}
