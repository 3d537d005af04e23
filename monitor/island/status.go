// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/attribute"
	"github.com/deucaliondb/deucalion/monitor/scraper"
)

// nodeStatus is the node attribute that describes a node's island mode.
type nodeStatus struct {
	Since  time.Time `json:"since,omitzero"`  // Start of the quorum loss. Zero unless in island mode.
	Store  bool      `json:"store,omitempty"` // Whether the node has a local store.
	Newest time.Time `json:"newest,omitzero"` // Time of the newest sample in the local store.
	// Covers is set if the node scrapes and alerts, in island mode or as part of a cluster that
	// commits. Its peers then stay out of island mode.
	Covers bool `json:"covers,omitempty"`
}

func (s nodeStatus) isIsland() bool { return !s.Since.IsZero() }

// statusAttribute publishes a node's nodeStatus to its peers.
var statusAttribute = attribute.NewKey[nodeStatus]("island")

func (i *Island) status() nodeStatus {
	var status nodeStatus
	if e, err := i.active.Load(), i.opts.Cluster.Ready(); e != nil {
		status.Since, status.Covers = e.since, !scraper.MustStopScraping(err)
	} else {
		// Readiness alone is not enough, because it may tolerate any staleness.
		_, outage := i.opts.heartbeatTiming()
		status.Covers = err == nil && time.Since(i.opts.Cluster.LastLeaderContact()) < outage
	}
	if s := i.store.Load(); s != nil {
		status.Store, status.Newest = true, s.newest()
	}
	return status
}

// BackfillPending reports whether this node or a reachable peer has scraped in island mode and has
// not yet backfilled those samples.
//
// Deprecated: It served make-up scrapes, which no longer exist.
func (i *Island) BackfillPending() bool {
	return i.store.Load() != nil || slices.ContainsFunc(i.opts.Cluster.Members(), func(m cluster.Member) bool {
		return statusAttribute.Get(m).Value.Store
	})
}
