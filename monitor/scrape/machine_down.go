// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

// No node can scrape the local targets of a machine without a running node. As after a stop of
// Prometheus, their series get no stale markers, so their alerts continue. But users rely on up == 0
// to notice a dead machine, so a node on another machine writes that one series.

// machineGrace is how long a machine may have no running node before its targets count as down. It
// covers a restart.
const machineGrace = time.Minute

// machineWatch knows since when each machine has had no running node. Safe for concurrent use.
type machineWatch struct {
	mu        sync.Mutex
	downSince map[string]time.Time // By name.
}

func (w *machineWatch) update(machines []machine, live []cluster.Member) {
	w.mu.Lock()
	defer w.mu.Unlock()
	before := w.downSince
	w.downSince = map[string]time.Time{}
	for _, m := range machines {
		if !slices.ContainsFunc(live, func(node cluster.Member) bool { return slices.Contains(m.nodes, node.ID) }) {
			w.downSince[m.name] = cmp.Or(before[m.name], time.Now())
		}
	}
}

func (w *machineWatch) isDown(name string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	since, down := w.downSince[name]
	return down && time.Since(since) >= machineGrace
}

// reportMachine replaces the scrape of a local target of another machine.
func (s *Scraper) reportMachine(a *attempt) {
	if !s.machines.isDown(a.assigned.machine) {
		return
	}
	a.loop.Target.Report(a.at, 0, fmt.Errorf("no node on machine %s is running", a.assigned.machine))
	partial := appender.Params{Partial: func() bool { return true }}
	if err := a.writeReport(partial, map[string]float64{"up": 0}); err != nil && s.ctx.Err() == nil {
		s.logger.Error("Scrape commit failed", "target", a.loop.Target, "err", err)
	}
}
