// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package capacity knows how many series the smallest node of a cluster bears. All nodes hold all series: what is too much for one of
// them ends the next one, too.
package capacity

import (
	"context"
	"encoding/json"
	"maps"
	"math"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/util/memory"
)

const (
	toldOffer = "capacity"
	// offerPrefix is before the id of a node in the replicated table of values. So one that is away counts, also for those that have
	// started since.
	offerPrefix = "capacity/"

	lookEvery     = 250 * time.Millisecond
	rememberEvery = 5 * time.Second
)

// Offer is what a node bears.
type Offer struct {
	Series     int64 `json:"series,omitempty"`      // 0: any number
	LabelBytes int64 `json:"label_bytes,omitempty"` // of all series; 0: any number
	Short      bool  `json:"short,omitempty"`       // of memory, now
}

// members is what this package needs of *cluster.Node's while it runs.
type members interface {
	fsm.Proposer
	ID() string
	Reports() map[string]peers.Report
	Machines() (machines map[string]string, many bool)
}

type keeper struct {
	cluster members
	fsm     *fsm.FSM
	series  int64 // see Keep
	heap    heap
}

// Keep has this node refuse new series of which one of the members bears no more. series is --storage.max-series of this node, Auto
// for what its memory bears. It is called before n.Start, and follow after it: that has the limit change with the members.
func Keep(n *cluster.Node, f *fsm.FSM, series int64, reg prometheus.Registerer) (follow func()) {
	k := &keeper{cluster: n, fsm: f, series: series}
	f.LimitSeries(k.limit())
	gauge := func(name, help string, value func() float64) {
		promauto.With(reg).NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value)
	}
	gauge("deucalion_series_limit", "Series from which on new ones are refused: what the smallest node of the cluster bears. +Inf if there is no limit.",
		func() float64 { return orInf(f.SeriesLimit().Series) })
	gauge("deucalion_series_label_bytes", "Bytes of the labels of all series.", func() float64 { return float64(f.LabelBytes()) })
	gauge("deucalion_series_label_bytes_limit", "Bytes of the labels of all series from which on new series are refused. +Inf if there is no limit.",
		func() float64 { return orInf(f.SeriesLimit().LabelBytes) })
	gauge("deucalion_series_memory_short", "1 while this node is so short of memory that the cluster takes no new series.", func() float64 {
		if k.heap.short.Load() {
			return 1
		}
		return 0
	})
	n.Tell(toldOffer, func() any { return k.own() })
	n.AddDuty(cluster.Duty{Name: "capacity", Every: rememberEvery, Do: k.remember})
	return func() { n.Go(k.run) }
}

func (k *keeper) own() Offer {
	o := offer(k.series)
	o.Short = k.heap.short.Load()
	return o
}

// run follows the members until ctx ends.
func (k *keeper) run(ctx context.Context) {
	for ctx.Err() == nil {
		k.heap.look(time.Now())
		k.fsm.LimitSeries(k.limit())
		cluster.Sleep(ctx, lookEvery)
	}
}

// limit is the least of all offers: what a member says, else what it said last.
func (k *keeper) limit() (l fsm.SeriesLimit) {
	reports := k.cluster.Reports()
	members, _ := k.cluster.Machines()
	members[k.cluster.ID()] = ""
	for _, id := range slices.Sorted(maps.Keys(members)) {
		var o Offer
		r, fresh := reports[id]
		switch {
		case id == k.cluster.ID():
			o = k.own()
		case fresh && r.Hear(toldOffer, &o):
		default:
			_ = json.Unmarshal(k.fsm.Value(offerPrefix+id), &o) // nothing, if it never said any
		}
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

// remember is the leader's duty to keep the offers of all members in the replicated state, and of no others.
func (k *keeper) remember(ctx context.Context) error {
	members, _ := k.cluster.Machines()
	known := k.fsm.Values(offerPrefix)
	changes := map[string][]byte{}
	note := func(id string, o Offer) {
		o.Short = false
		v, _ := json.Marshal(o) // plain numbers
		if key := offerPrefix + id; string(known[key]) != string(v) {
			changes[key] = v
		}
	}
	note(k.cluster.ID(), k.own())
	for id, r := range k.cluster.Reports() {
		var o Offer
		if r.Hear(toldOffer, &o) {
			note(id, o)
		}
	}
	for key := range known {
		if _, member := members[strings.TrimPrefix(key, offerPrefix)]; !member {
			changes[key] = nil
		}
	}
	if len(changes) == 0 {
		return nil
	}
	b := k.fsm.NewBatch()
	defer b.Release()
	b.Claim(entry.Claim{Values: changes})
	_, err := b.Commit(ctx, k.cluster)
	return err
}

func orInf(n int64) float64 {
	if n == 0 {
		return math.Inf(1)
	}
	return float64(n)
}

const (
	// shortAt is the part of the memory limit that may be in use after a garbage collection. Above it no series begins.
	shortAt = 0.7
	// calm is for how long it must be more: what a query takes is free again soon.
	calm = 3 * time.Second
	// collectEvery is how old the newest collection may be while this node is short. Without load there is none for two minutes.
	collectEvery = 5 * time.Second
)

// heap tells whether this process is short of memory, whatever has taken it.
type heap struct {
	short atomic.Bool

	// Of the goroutine that looks.
	high      time.Time // since when it is above shortAt, zero if it is not
	cycles    uint64
	collected time.Time
}

func (h *heap) look(now time.Time) {
	live, cycles := memory.Live()
	if cycles != h.cycles {
		h.cycles, h.collected = cycles, now
	}
	if float64(live) < shortAt*float64(memory.Limit()) {
		h.high = time.Time{}
		h.short.Store(false)
		return
	}
	if h.high.IsZero() {
		h.high = now
	}
	h.short.Store(now.Sub(h.high) >= calm)
	if now.Sub(h.collected) > collectEvery {
		runtime.GC()
	}
}

// Auto stands for as many series as the memory bears.
const Auto = -1

// What a node needs, in bytes. A series of usual labels takes 500 in the table and in the memtable, and a third more while the memtable
// is flushed. Its samples take as much until then, see storage.Options.FreezeSamples. The rest is for queries, requests and garbage.
const (
	// base is what it takes without series.
	base = 60 << 20
	// perSeries is what it should have for a series with labels of usual length.
	perSeries = 2400
	// labelsShare is the part of the memory beyond base that labels may take: each byte of them is there twice, and each label is in
	// an index.
	labelsShare = 0.14
)

// offer is what this node bears, given its --storage.max-series.
func offer(series int64) Offer {
	limit := memory.Limit()
	if series == 0 || limit == math.MaxInt64 {
		return Offer{Series: max(series, 0)}
	}
	free := max(limit-base, limit/4)
	o := Offer{Series: series, LabelBytes: int64(float64(free) * labelsShare)}
	if series == Auto {
		o.Series = free / perSeries
	}
	return o
}
