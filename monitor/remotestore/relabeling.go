// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/internal/attribute"
	"github.com/deucaliondb/deucalion/internal/drift"
)

// transferWait is how long a new leader whose write_relabel_configs are outvoted waits for a
// leadership transfer. After that, there is probably no fitter voter, and it sends with its own.
const transferWait = 30 * time.Second

// relabelVotes compares write_relabel_configs with those of the voters. Safe for concurrent use.
type relabelVotes struct {
	mu sync.Mutex // Protects latest.
	// latest holds the last endpoints that each voter reported. It includes voters that are down,
	// because the wrong node is most likely to be elected right after another one has failed.
	latest map[string][]endpointInfo
}

// relabelingOutvoted reports whether a majority of the voters has e, and agrees on other
// write_relabel_configs for it.
func (s *Shipper) relabelingOutvoted(e *endpoint) bool {
	c, v := s.opts.Cluster, &s.relabelVotes
	if c == nil {
		return false
	}
	voters, reports := c.Voters(), c.Reports()
	v.mu.Lock()
	defer v.mu.Unlock()
	latest := map[string][]endpointInfo{}
	var votes []string
	for _, id := range voters {
		if id == c.ID() {
			continue
		}
		report := attribute.Lookup(endpointsAttribute, reports, id)
		if latest[id] = report.Value; report.State == attribute.Stale {
			latest[id] = v.latest[id]
		}
		if theirs, _ := findEndpoint(latest[id], e.id); theirs.Relabeling != "" {
			votes = append(votes, theirs.Relabeling)
		}
	}
	v.latest = latest
	return drift.Outvoted(e.relabeling, votes, len(voters))
}

// awaitsMajority reports whether the feed of e must not start yet. old is the running feed, or nil.
// Samples that a minority's write_relabel_configs drop would never be sent, so a reloaded leader
// keeps its running feed, and a new leader leaves the samples to its successor.
func (t *shipTerm) awaitsMajority(e *endpoint, old *feed) bool {
	if old != nil {
		return old.endpoint.relabeling != e.relabeling && t.relabelingOutvoted(e)
	}
	// Without a recorded position, the successor could not send the samples either.
	_, known := t.takeCensus().resumeIndex(e, t.opts.FSM.SendPositions())
	return known && time.Since(t.began) < transferWait && t.relabelingOutvoted(e)
}
