// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"fmt"
	"time"

	"github.com/deucaliondb/deucalion/monitor/appender"
)

// No node can scrape the local targets of a machine without a running node. As after a stop of
// Prometheus, their series get no stale markers, so their alerts continue. But users rely on up == 0
// to notice a dead machine, so a node on another machine writes that one series.

// reportMachine replaces the scrape of a local target of another machine.
func (s *Scraper) reportMachine(a *attempt) {
	if !s.assignState.Load().IsMachineDown(a.assigned.machine, time.Now()) {
		return
	}
	a.loop.Target.Report(a.at, 0, fmt.Errorf("no node on machine %s is running", a.assigned.machine))
	tx := a.begin(appender.Params{Partial: func() bool { return true }})
	if err := tx.end(a.loop.cache.AppendDown(tx, a.at, a.loop.settings)); err != nil && s.ctx.Err() == nil {
		s.logger.Error("Scrape commit failed", "target", a.loop.Target, "err", err)
	}
}
