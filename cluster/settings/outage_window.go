// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// windowCheckInterval is how long samples may enter the log without another check of the window.
const windowCheckInterval = time.Second

var (
	outageRecordKey = kv.BindJSON[outageRecord](kv.IslandRecord)
	// errWindowTooNarrow is transient, so the proposer retries.
	errWindowTooNarrow = fmt.Errorf("%w: the out-of-order window has not been widened for an outage yet", raftnode.ErrNotLeader)
)

// outageWindow keeps an outage from counting toward the out-of-order window. The first scrape after
// an outage moves the oldest accepted timestamp by the outage's length, so the senders would lose the
// start of their backlog. The leader therefore widens the window first.
//
// The width is a function of the replicated outage record and the time, so a new leader needs no other
// state. Safe for concurrent use.
type outageWindow struct {
	fsm        *fsm.FSM
	clock      *peers.Clock
	disk       *disk.Monitor
	leadership *raftnode.Leadership
	logger     *slog.Logger

	demand chan struct{} // Has an element if an entry waits for a wider window.
	// checkedAt is when the window was last found wide enough, in Unix milliseconds. The monotonic
	// clock would not do, because it stops while the machine is suspended.
	checkedAt atomic.Int64
}

func newOutageWindow(c Config) *outageWindow {
	return &outageWindow{
		fsm: c.FSM, clock: c.Clock, disk: c.Disk, leadership: c.Leadership, logger: c.Logger,
		demand: make(chan struct{}, 1),
	}
}

func (w *outageWindow) allowance() time.Duration {
	record, _, _ := outageRecordKey.Get(w.fsm) // The heartbeats report a record that cannot be decoded.
	_, now, _ := w.clock.Now()
	return record.allowance(now, w.fsm.MaxTime())
}

// adjust returns s with the window that should be in effect now. A disk shortage suspends the
// allowance, because no samples are accepted anyway, and uploads may be the only way to free space.
func (w *outageWindow) adjust(s entry.Settings) entry.Settings {
	if w.disk.Shortage() {
		return withAllowance(s, 0)
	}
	return withAllowance(s, w.allowance())
}

// checkEntry keeps samples and imports out of the log while the window is too narrow. So no node ever
// has a state in which an outage has moved the oldest accepted timestamp.
func (w *outageWindow) checkEntry(_ context.Context, data []byte) error {
	now := time.Now()
	sinceCheck := now.Sub(time.UnixMilli(w.checkedAt.Load()))
	if sinceCheck.Abs() < windowCheckInterval || !entry.AddsData(data) {
		return nil
	}
	have := w.fsm.Settings()
	want := withAllowance(have, w.allowance())
	if want.OutOfOrderWindow <= have.OutOfOrderWindow {
		w.checkedAt.Store(now.UnixMilli())
		return nil
	}
	select {
	case w.demand <- struct{}{}:
	default:
	}
	return errWindowTooNarrow
}

// widenOnDemand runs the settings task whenever checkEntry has held an entry back, until ctx is done.
func (w *outageWindow) widenOnDemand(ctx context.Context, _ uint64) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.demand:
			w.leadership.RunLeaderTask(ctx, settingsTask)
		}
	}
}

func (w *outageWindow) logChange(have, want entry.Settings) {
	window := model.Duration(want.OutOfOrderWindow)
	switch {
	case want.WindowWidenedFrom != 0 && want.OutOfOrderWindow > have.OutOfOrderWindow:
		w.logger.Info("Widening the out-of-order window after an outage, so that senders can deliver their backlog",
			"window", window, "configured", model.Duration(want.WindowWidenedFrom))
	case want.WindowWidenedFrom == 0 && have.WindowWidenedFrom != 0:
		w.logger.Info("Restoring the configured out-of-order window", "window", window)
	}
}
