// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package capacity sets the cluster-wide series limit to the capacity of the smallest node. Every
// node holds every series, so a load that runs one node out of memory would crash the others too.
// The exception is a minority that the series have outgrown in its absence; see outgrown.go.
// It also frees capacity, by having the cluster forget inactive series.
package capacity

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	updateInterval = 500 * time.Millisecond
	steadyInterval = time.Second // Replaces updateInterval while no series are added.
	// downGrace is how long a member that is down still limits the cluster. It covers a restart.
	downGrace = 30 * time.Second
)

// node holds the components of a cluster.Node that this package uses.
type node struct {
	Roster interface {
		ID() string
		Reports() map[string]peers.Report
		Machines() (machines map[string]string, many bool)
	}
	Requests interface {
		kv.Writer
		Staleness() time.Duration
		ProposeAsLeader(ctx context.Context, entry []byte) (fsm.Result, error)
	}
	FirstLogIndex func() uint64
	Newest        func() (sure, never time.Time)
}

// limiter keeps the FSM's series limit in line with the members' capacities.
type limiter struct {
	cluster node
	fsm     *fsm.FSM
	local   localCapacity
	members map[string]memberCapacity // Only used by update.

	own     atomic.Pointer[protocol.NodeCapacity]
	ignored atomic.Bool // Whether the limit exceeds the capacity of this node.
}

// memberCapacity is the capacity that a member has last reported.
type memberCapacity struct {
	protocol.NodeCapacity
	at time.Time
}

func newLimiter(n node, f *fsm.FSM, maxSeries int64) *limiter {
	lim := &limiter{cluster: n, fsm: f, local: localCapacity{fsm: f, maxSeries: maxSeries}, members: map[string]memberCapacity{}}
	lim.own.Store(&protocol.NodeCapacity{Returning: true})
	return lim
}

// Register makes this node reject new series once any member is at capacity. series is this node's
// --storage.max-series, or Auto to derive it from the memory limit. Register must be called before
// n.Start. The returned function must be called after n.Start, and keeps the limit up to date as
// the members change.
func Register(n *cluster.Node, f *fsm.FSM, series int64, reg prometheus.Registerer) (follow func()) {
	used := node{Roster: n.Roster, Requests: n.Requests, FirstLogIndex: n.Log.FirstLogIndex, Newest: n.Clock.Newest}
	lim := newLimiter(used, f, series)
	lim.update()
	lim.registerMetrics(reg)
	protocol.CapacityAttr.Publish(n.Reporter, func() protocol.NodeCapacity { return *lim.own.Load() })
	n.Health.AddHealthCheck(health.SeriesCapacity, lim.checkHealth)
	protocol.SeriesOffendersAttr.PublishOptional(n.Reporter, func() ([]fsm.Offender, bool) {
		offenders := f.Offenders()
		return offenders, len(offenders) > 0
	})
	n.Leadership.AddTask(raftnode.LeaderTask{Name: "forget_series", Every: forgetInterval, Do: newForgetter(used, f).run})
	return func() { n.Life.Go(lim.run) }
}

func (lim *limiter) registerMetrics(reg prometheus.Registerer) {
	gauge := func(name, help string, value func() float64) {
		promauto.With(reg).NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value)
	}
	gauge("deucalion_series_limit",
		"Number of series at which jobs above their fair share lose new series: the capacity of the smallest node. +Inf if there is no limit.",
		func() float64 {
			series, _ := lim.fsm.SeriesLimit().Effective()
			return orInf(series)
		})
	gauge("deucalion_series_label_bytes", "Total size of the labels of all series, in bytes.",
		func() float64 { return float64(lim.fsm.LabelBytes()) })
	gauge("deucalion_series_label_bytes_limit",
		"Total label size in bytes at which the current number of series would reach the series limit. +Inf if there is no limit.",
		func() float64 {
			l := lim.fsm.SeriesLimit()
			if l.Bytes == 0 {
				return math.Inf(1)
			}
			return float64(max(1, l.Bytes-fsm.NominalBytes(lim.fsm.SeriesCount(), 0)))
		})
	gauge("deucalion_series_memory_short", "1 while this node is so low on memory that the cluster rejects the new series of all jobs.",
		func() float64 {
			if lim.local.get().Short && !lim.ignored.Load() {
				return 1
			}
			return 0
		})
}

// run updates the series limit until ctx is done.
func (lim *limiter) run(ctx context.Context) {
	for series := lim.fsm.SeriesCount(); ctx.Err() == nil; {
		lim.update()
		interval := updateInterval
		if series == lim.fsm.SeriesCount() {
			interval = steadyInterval
		}
		series = lim.fsm.SeriesCount()
		timeutil.Sleep(ctx, timeutil.Until(interval))
	}
}

// update sets the series limit to the lowest capacity among the members that are up.
func (lim *limiter) update() {
	now := time.Now()
	for id, latest := range lim.cluster.Roster.Reports() {
		if r := protocol.CapacityAttr.Get(latest); r.State == attribute.Present {
			lim.members[id] = memberCapacity{r.Value, now}
		}
	}
	machines, _ := lim.cluster.Roster.Machines()
	maps.DeleteFunc(lim.members, func(id string, m memberCapacity) bool {
		_, member := machines[id]
		return !member || now.Sub(m.at) > downGrace
	})
	delete(machines, lim.cluster.Roster.ID())
	lim.local.update(len(machines) == 0)
	size := tableSize{lim.fsm.SeriesCount(), lim.fsm.LabelBytes()}
	own := nextCapacity(*lim.own.Load(), lim.local.get(), size, lim.cluster.Requests.Staleness() > downGrace)
	lim.own.Store(&own)
	lim.members[lim.cluster.Roster.ID()] = memberCapacity{own, now}
	ignored := ignoredMembers(lim.members, len(machines)+1, size)
	lim.ignored.Store(slices.Contains(ignored, lim.cluster.Roster.ID()))

	var l fsm.SeriesLimit
	for _, id := range slices.Sorted(maps.Keys(lim.members)) {
		if slices.Contains(ignored, id) {
			continue
		}
		m := lim.members[id]
		m.Short = m.Short && m.at.Equal(now) // Memory pressure does not outlast a restart.
		lowerLimit(&l, m.NodeCapacity, id)
	}
	lim.fsm.LimitSeries(l)
}

// lowerLimit lowers l to the capacity c of node id.
func lowerLimit(l *fsm.SeriesLimit, c protocol.NodeCapacity, id string) {
	below := func(capacity, limit int64) bool { return capacity > 0 && (limit == 0 || capacity < limit) }
	if below(c.Bytes, l.Bytes) {
		l.Bytes, l.BytesNode, l.BytesSeries = c.Bytes, id, c.Series
	}
	if c.Bytes > 0 {
		c.Series = c.MaxSeries
	}
	if below(c.Series, l.Series) {
		l.Series, l.Node = c.Series, id
	}
	if c.Short {
		l.Short = id
	}
}

func orInf(n int64) float64 {
	if n == 0 {
		return math.Inf(1)
	}
	return float64(n)
}
