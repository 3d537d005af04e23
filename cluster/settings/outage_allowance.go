// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

const (
	// minOutage is the shortest gap between heartbeats that widens the window. A shorter one is
	// usually a failover or a restart.
	minOutage = 30 * time.Second
	// maxAllowance limits the effect of a wrong clock, and of a cluster that was switched off for long.
	maxAllowance = 7 * 24 * time.Hour
	// The window stays wide for as long as the outage has lasted, within these limits. The upper one
	// exists because uploads to object storage wait for the window.
	minCatchUp = time.Hour
	maxCatchUp = 24 * time.Hour
	// allowanceStep is the unit of the allowance, so that an outage whose end is not recorded yet does
	// not need new settings all the time.
	allowanceStep = time.Minute
	// minLateness is how late the newest sample of a series may be with any window.
	minLateness = time.Hour
)

// outageRecord is the part of kv.IslandRecord that tells when the cluster committed no samples.
// Package island writes it, even if island mode is disabled.
type outageRecord struct {
	Alive   time.Time `json:"alive"`   // The leader's last heartbeat.
	Outages []outage  `json:"outages"` // Oldest first.
}

type outage struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

func (o outage) length() time.Duration { return min(o.To.Sub(o.From), maxAllowance) }

// recentOutages returns the outages after which the cluster has worked for less than maxCatchUp,
// oldest first. They include the one that the next heartbeat will record.
func (r outageRecord) recentOutages(now time.Time) (recent []outage) {
	if r.Alive.IsZero() {
		return nil
	}
	all := append(slices.Clip(r.Outages), outage{From: r.Alive, To: now})
	var uptime time.Duration
	workedUntil := now
	for _, o := range slices.Backward(all) {
		clockWasAhead := o.To.Sub(workedUntil) > minOutage
		if o.length() < minOutage || clockWasAhead {
			continue
		}
		uptime += min(workedUntil.Sub(o.To), maxCatchUp)
		if uptime >= maxCatchUp {
			break
		}
		recent = append(recent, o)
		workedUntil = o.From
	}
	slices.Reverse(recent)
	return recent
}

// allowance returns how far a sender may still be behind because of outages. It assumes that a sender
// delivers its backlog at twice the rate at which it collects samples. maxTime is the timestamp of the
// cluster's newest sample.
func (r outageRecord) allowance(now time.Time, maxTime int64) time.Duration {
	var backlog time.Duration
	var lastEnd time.Time
	for _, o := range r.recentOutages(now) {
		// A cluster that only had old samples, as from a backfill, had no sender that could fall behind.
		if maxTime < o.From.Add(-maxAllowance).UnixMilli() {
			break
		}
		delivered := min(o.From.Sub(lastEnd), backlog)
		backlog = min(backlog-delivered+o.length(), maxAllowance)
		lastEnd = o.To
	}
	if now.Sub(lastEnd) >= max(backlog, minCatchUp) {
		return 0
	}
	return (backlog + allowanceStep - 1).Truncate(allowanceStep)
}

// withAllowance returns s with its configured window widened by allowance. A window of 0 stays,
// because any other value would admit out-of-order samples.
func withAllowance(s entry.Settings, allowance time.Duration) entry.Settings {
	configured := s.ConfiguredWindow()
	widened := max(configured, minLateness) + allowance
	overflows := widened < configured
	if configured == 0 || allowance == 0 || overflows {
		s.OutOfOrderWindow = configured
		s.WindowWidenedFrom = 0
		return s
	}
	s.OutOfOrderWindow = widened
	s.WindowWidenedFrom = configured
	return s
}
