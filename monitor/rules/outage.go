// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"cmp"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// An outage is a time in which a node commits no samples. Nobody can tell a late sender from a dead
// one, so its effects on rules end at fixed times:
//
//  1. On an island, the pushed series and the results of paused rules are "stalled". A rule that
//     can have no result without them is paused, so it is not evaluated (pause.go). Any other rule
//     that reads them is compared, and gives only the results that hold with and without them
//     (compare.go).
//  2. After any outage, the paused rules stay paused for pauseTime, whatever the senders do. For
//     the compared rules, a series stays stalled until its backlog has arrived, but no longer than
//     that.
//  3. During an outage and for settleTime more, an alert that was already firing is sent only while
//     it is true, and is not resolved before it has expired in Alertmanager (send.go). The senders'
//     backlog decides since when an alert has been pending (recheck.go).
//
// For a rule that also reads scraped series, the first point has these results on an island:
//
//   - "up == 0" and "sum(errors) > 5" page for the scraped targets, even if agents push those
//     metrics too. So does "scraped == 1 or pushed == 1".
//   - "sum(rate(requests_total[5m])) < 100" pages only if the sum is too low with the last pushed
//     rates.
//   - "(up == 0) * on (instance) group_left (team) pushed_info" is paused.
//   - A selector that only senders had before the outage is paused until a target exposes it.
//   - "time() - max(last_success) > 3600" can page falsely, because a pushed value does not
//     advance.
//
// An island renews the firing alerts that it cannot evaluate, if it is sure that nobody has
// resolved them.
//
// The times count from the replicated record, so an election does not extend them.

const (
	pauseTime  = 30 * time.Second
	settleTime = 2 * time.Minute
	// heartbeatInterval is how long after the recorded start of an outage the cluster may have worked.
	heartbeatInterval = 5 * time.Second
	// maxHeartbeatAge is the age of the latest heartbeat at which a leader assumes an outage that it
	// has yet to record.
	maxHeartbeatAge = 15 * time.Second
	// maxIslandDelay is the time within which a running node normally evaluates rules as an island.
	maxIslandDelay = 30 * time.Second
)

// outageRecord is the part of monitor/island's outage record that a Ruler reads.
var outageRecord = kv.BindJSON[struct {
	Alive   time.Time `json:"alive"`
	Outages []outage  `json:"outages"` // Oldest first.
}](kv.IslandRecord)

type outage struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"` // Zero while the outage lasts.
}

func (o outage) pauses() bool { return o.To.IsZero() || time.Since(o.To) < pauseTime }

// recentOutage returns the outage that is going on, or that has ended within settleTime.
func (t *term) recentOutage() (_ outage, found bool) {
	r, _, err := outageRecord.Get(t.ruler.opts.State)
	switch {
	case err != nil, r.Alive.IsZero(): // monitor/island reports the error.
		return outage{}, false
	case t.IslandMode, time.Since(r.Alive) > maxHeartbeatAge:
		return outage{From: r.Alive}, true
	case len(r.Outages) == 0:
		return outage{}, false
	}
	latest := r.Outages[len(r.Outages)-1]
	age := time.Since(latest.To)
	return latest, -clockSkew < age && age < settleTime
}

// outagesJustBefore returns the span of the outages that precede the one at since so closely that
// senders may not have caught up in between. If there are none, the span begins and ends at since.
func (t *term) outagesJustBefore(since time.Time) outage {
	span := outage{From: since}
	r, _, _ := outageRecord.Get(t.ruler.opts.State) // monitor/island reports the error.
	for _, o := range slices.Backward(r.Outages) {
		if o.From.Before(span.From) && span.From.Sub(o.To) < pauseTime {
			span.From, span.To = o.From, cmp.Or(span.To, o.To)
		}
	}
	span.To = cmp.Or(span.To, since)
	return span
}

// downtime is an outage with a time in which no node scraped. The zero value means that there is none.
type downtime struct {
	outage
	scrapedFrom time.Time // When the scrapes resumed, at the earliest.
}

// findDowntime returns the downtime that a term follows if all live nodes have started during a
// recent outage, or if none has become an island in time, as when all machines were suspended.
func (t *term) findDowntime(positions map[string]position, now time.Time) downtime {
	o, found := t.recentOutage()
	if !found {
		return downtime{}
	}
	o.To = cmp.Or(o.To, now)
	firstStart := t.ruler.createdAt
	for _, m := range otherMembers(t.ruler.opts.Peers) {
		started, known := protocol.RulerStartedAttr.Get(m).LastKnown()
		if known && started.Before(firstStart) {
			firstStart = started
		}
	}
	newest := newestSlot(positions)
	firstMissedSlot := newest.Add(shortestInterval(positions))
	islandContinued := newest.Sub(o.From) > heartbeatInterval && firstStart.Sub(firstMissedSlot) < heartbeatInterval
	switch {
	case firstStart.After(o.From) && !firstStart.After(o.To) && !islandContinued:
		return downtime{o, firstStart}
	case !t.IslandMode && o.To.Sub(later(o.From, firstMissedSlot)) > maxIslandDelay:
		return downtime{o, o.To}
	}
	return downtime{}
}

// after returns how much of the downtime follows an evaluation at slot, which is 0 if there was none.
func (d downtime) after(slot time.Time) time.Duration {
	if slot.IsZero() || !slot.Before(d.scrapedFrom) {
		return 0
	}
	return d.To.Sub(later(d.From, slot))
}

// unresolvedBefore returns the time before which an alert must have fired to stay unresolved now, or
// the zero time. The alerts of an island do not, because they may be about targets that it cannot reach.
func (t *term) unresolvedBefore() time.Time {
	if t.IslandMode {
		return t.began
	}
	o, found := t.recentOutage()
	if !found {
		return time.Time{}
	}
	return later(o.From.Add(heartbeatInterval), t.downtime.scrapedFrom)
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
