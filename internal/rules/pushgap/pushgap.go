// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package pushgap determines when pushed series lack samples because of an outage: while a node
// accepts no writes, and afterwards while the senders resend their backlog. It uses only the
// replicated outage record, so all leaders agree, and an election does not extend the wait.
package pushgap

import (
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/internal/coordination/kv"
)

const (
	// minWait and maxWait bound the time that senders get to catch up. Within the bounds it equals
	// the outage, which suffices for a sender that sends twice as fast as it collects. minWait covers
	// the retry delays of common senders, which reach a minute.
	minWait, maxWait = 2 * time.Minute, 15 * time.Minute
	// maxHeartbeatAge is the age of the latest heartbeat at which a leader assumes an outage that it
	// has yet to record.
	maxHeartbeatAge = 15 * time.Second
	// horizon is how long before an outage a series must have had a sample to be affected by it.
	horizon = 2 * time.Hour
)

// record is the part of monitor/island's outage record that this package reads.
type record struct {
	Alive   time.Time `json:"alive"`
	Outages []outage  `json:"outages"` // Oldest first.
}

type outage struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// deadline returns the end of the wait for the senders.
func (o outage) deadline() time.Time { return o.To.Add(min(max(o.To.Sub(o.From), minWait), maxWait)) }

var recordKey = kv.BindJSON[record](kv.IslandRecord)

// Gap is a period in which pushed samples may be missing.
type Gap struct {
	// Since is the latest time at which pushed series were up to date. It precedes From if the
	// senders had no time to catch up after an earlier outage.
	Since time.Time
	// From and To are the start and the end of the latest outage. To is zero until it has ended.
	From, To time.Time
}

// Ongoing reports whether writes are still rejected.
func (g Gap) Ongoing() bool { return g.To.IsZero() }

// Horizon returns the time after which a series must have a sample to be affected by the gap.
func (g Gap) Horizon() time.Time { return g.Since.Add(-horizon) }

// At returns the gap that is open at now, if there is one. island says whether the node is in island
// mode.
func At(state kv.Reader, now time.Time, island bool) (_ Gap, open bool) {
	r, _, err := recordKey.Get(state)
	if err != nil || r.Alive.IsZero() { // monitor/island reports the error.
		return Gap{}, false
	}
	earlier := r.Outages
	latest := outage{From: r.Alive}
	if ongoing := island || now.Sub(r.Alive) > maxHeartbeatAge; !ongoing {
		if len(earlier) == 0 {
			return Gap{}, false
		}
		earlier, latest = earlier[:len(earlier)-1], earlier[len(earlier)-1]
		clockWasAhead := latest.To.Sub(now) > minWait
		if clockWasAhead || !now.Before(latest.deadline()) {
			return Gap{}, false
		}
	}
	g := Gap{Since: latest.From, From: latest.From, To: latest.To}
	for _, o := range slices.Backward(earlier) {
		// Without the limit, repeated outages would hide a dead sender forever.
		if g.Since.Before(o.deadline()) && latest.From.Sub(o.To) < maxWait && o.From.Before(g.Since) {
			g.Since = o.From
		}
	}
	return g, true
}
