// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package health

import (
	"slices"
	"strings"
	"time"
)

// Link describes the connections between the local node and another member.
type Link struct {
	// Works is set if each of the two nodes reaches the other.
	Works bool
	// WorksForOthers is set if that holds for the member and a third node, which is a voter.
	WorksForOthers bool
	// Reported is set at the one end that reports a fault as degraded, so that it causes one alert.
	Reported bool
}

// LinkWatch checks for BrokenLink: a member that could not commit through the local node, but
// could through another voter. A member that is down or cut off from all is a shared fault, and does
// not count. Not safe for concurrent use.
type LinkWatch struct {
	// settle is how long a member that has returned must work for others, because the nodes reconnect
	// at different times.
	settle time.Duration
	// onset is how long a link must be broken, because the nodes also notice a silent member at
	// different times. With the election timeout that the detection takes, it leaves time for the
	// transfer within the three election timeouts for which the member's scrapes wait.
	onset time.Duration

	members map[string]linkHistory
}

// linkHistory holds times that are zero while their condition does not hold.
type linkHistory struct {
	worksForOthersSince, brokenSince time.Time
}

// NewLinkWatch returns a LinkWatch for the given election timeout and time to reconnect.
func NewLinkWatch(electionTimeout, reconnect time.Duration) *LinkWatch {
	return &LinkWatch{settle: reconnect, onset: max(electionTimeout*3/5, debounceOnset)}
}

// Check takes the current links to all other members, by ID.
func (w *LinkWatch) Check(links map[string]Link) Result {
	var broken []string
	anyWorks, inDoubt, reported := false, false, false
	previous := w.members
	w.members = make(map[string]linkHistory, len(links))
	for id, link := range links {
		isBroken := link.WorksForOthers && !link.Works
		h := linkHistory{
			worksForOthersSince: since(previous[id].worksForOthersSince, link.WorksForOthers),
			brokenSince:         since(previous[id].brokenSince, isBroken),
		}
		w.members[id] = h
		anyWorks, inDoubt = anyWorks || link.Works, inDoubt || isBroken
		if isBroken && time.Since(h.brokenSince) >= w.onset && time.Since(h.worksForOthersSince) >= w.settle {
			broken, reported = append(broken, id), reported || link.Reported
		}
	}
	switch {
	case !anyWorks: // The fault is not that of a link. See Reachability.
		clear(w.members)
		return Result{}
	case len(broken) > 0 && !reported:
		return Result{FailsAsLeader: true}
	case len(broken) > 0:
		slices.Sort(broken)
		return Degradedf("its link to %s is broken, although other voters have one; check the network and the firewalls between these nodes",
			strings.Join(broken, ", "))
	case inDoubt:
		return Result{}
	}
	return OK()
}

// since returns when a condition began, given the previous result, or zero if it does not hold.
func since(previous time.Time, holds bool) time.Time {
	switch {
	case !holds:
		return time.Time{}
	case previous.IsZero():
		return time.Now()
	}
	return previous
}
