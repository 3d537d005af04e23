// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"cmp"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/monitor/scrape"
)

// nodeStatus is the node attribute that describes a node's island mode.
type nodeStatus struct {
	Since  time.Time `json:"since,omitzero"`  // When the node entered island mode. Zero outside it.
	Store  bool      `json:"store,omitempty"` // Whether the node has a local store.
	Newest time.Time `json:"newest,omitzero"` // Time of the newest sample in the local store.
	// Covers is set if the node scrapes and alerts, in island mode or as part of a cluster that
	// commits. See trigger.survey for the effect on its peers.
	Covers bool `json:"covers,omitempty"`
	// FailedScrapes counts the failed scrapes since the local store was opened.
	FailedScrapes int64 `json:"failed_scrapes,omitempty"`
	// Oldest is the time of the oldest sample in the local store.
	Oldest time.Time `json:"oldest,omitzero"`
	// MergedFrom is the time from which the samples are merged. Zero before the first window.
	MergedFrom time.Time `json:"merged_from,omitzero"`
	// MergeSteps grows while the node's merge makes progress. Zero without a local store.
	MergeSteps int64 `json:"merge_steps,omitempty"`
	// Unopened is set if the node has started with a local store, and has yet to open it.
	Unopened bool `json:"unopened,omitempty"`
	// Changed is when the samples that the cluster lacks may have last changed. Zero in island mode.
	Changed time.Time `json:"changed,omitzero"`
}

func (s nodeStatus) isIsland() bool    { return !s.Since.IsZero() }
func (s nodeStatus) hasRejoined() bool { return s.Since.IsZero() }

func (s nodeStatus) mayHaveSamples() bool { return s.Store || s.Unopened }

// statusAttribute publishes a node's nodeStatus to its peers.
var statusAttribute = attribute.NewKey[nodeStatus]("island")

func (i *Island) status() nodeStatus {
	status := nodeStatus{Unopened: i.unopened.Load()}
	if e, err := i.active.Load(), i.opts.Cluster.Ready(); e != nil {
		status.Since, status.Covers = e.entered, !scrape.MustStopScraping(err) && !i.lacksTargets.Load()
	} else {
		// Readiness alone is not enough, because it may tolerate any staleness.
		_, outage := i.opts.heartbeatTiming()
		status.Covers = err == nil && !i.shortage() && time.Since(i.opts.Cluster.Roster.LastLeaderContact()) < outage
	}
	if s := i.store.Load(); s != nil {
		status.Store, status.Newest = true, s.newest()
		status.FailedScrapes, status.MergeSteps = s.failedScrapes.Load(), i.mergeProgress.steps()
		if oldest, newest := s.db.Bounds(); oldest <= newest {
			status.Oldest = time.UnixMilli(max(oldest, 0))
		}
		if from := s.db.MergedFrom(); from != NothingMerged {
			status.MergedFrom = time.UnixMilli(from)
		}
		if status.hasRejoined() {
			r, _ := i.currentRecord() // The leader reports a record that cannot be decoded.
			status.Changed = s.changes.lastChange(i.opts.FSM, &s.db.Writers, r.Outages)
		}
	}
	return status
}

// peer is a live member and its last known status, which may be stale.
type peer struct {
	id string
	nodeStatus
}

// peersWhere returns the members whose status matches, starting with the fewest failed scrapes.
// Where the samples of several islands are equally good, the first island wins.
func peersWhere(members []cluster.Member, matches func(nodeStatus) bool) (peers []peer) {
	for _, m := range members {
		status, known := statusAttribute.Get(m).LastKnown()
		if known && matches(status) {
			peers = append(peers, peer{m.ID, status})
		}
	}
	slices.SortStableFunc(peers, func(a, b peer) int { return cmp.Compare(a.FailedScrapes, b.FailedScrapes) })
	return peers
}
