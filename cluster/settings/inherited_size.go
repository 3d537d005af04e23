// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"encoding/json"
	"maps"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/storage"
)

// A vote on the size limit includes a measurement of the voter's blocks. A node that inherits the
// limit measures its blocks against that limit too, so that the limit is enforced while the voters
// that have it are down.

// The attributes in which package retention publishes the measurements for a node's own limit.
const (
	sizeCutoffName = "size_cutoff"
	purgedName     = "purged"
)

func sameSizeLimit(a, b protocol.Settings) bool {
	return a.RetentionPercentage == b.RetentionPercentage && (a.RetentionPercentage > 0 || a.RetentionSize == b.RetentionSize)
}

// measureInheritedSize returns the value of protocol.InheritedSizeAttr.
func (s *poller) measureInheritedSize() (_ protocol.InheritedSize, inherits bool) {
	own := s.ownValues()
	vote := s.ownVote(s.inheritance.get(), own)
	if sameSizeLimit(own, vote) || !s.votes() {
		return protocol.InheritedSize{}, false
	}
	size := protocol.InheritedSize{Bytes: vote.RetentionSize, Percentage: vote.RetentionPercentage, Cutoff: storage.NoTime}
	index, finished := s.fsm.FinishedPurge() // Read first, so that Cutoff reflects the purge.
	if finished {
		size.Purged = index
	}
	if size.Bytes > 0 {
		limit, _ := s.volume().Fit(size.Bytes)
		cutoff, exceeded := s.fsm.Storage().CutoffForSize(limit)
		if exceeded {
			size.Cutoff = cutoff
		}
	}
	return size, true
}

// measurementFor returns the measurement in r, if it was made for the size limit of vote.
func measurementFor(vote protocol.Settings, r peers.Report) (protocol.InheritedSize, bool) {
	size, ok := protocol.InheritedSizeAttr.Get(r).LastKnown()
	return size, ok && sameSizeLimit(vote, protocol.Settings{RetentionSize: size.Bytes, RetentionPercentage: size.Percentage})
}

// withInheritedSize returns r as if its sender were configured with the size limit of vote.
func withInheritedSize(r peers.Report, vote protocol.Settings) peers.Report {
	r.Told = maps.Clone(r.Told)
	delete(r.Told, sizeCutoffName)
	delete(r.Told, purgedName)
	size, measured := measurementFor(vote, r)
	// Encoding integers cannot fail.
	if measured && size.Cutoff != storage.NoTime {
		r.Told[sizeCutoffName], _ = json.Marshal(size.Cutoff)
	}
	if measured && size.Purged > 0 {
		r.Told[purgedName], _ = json.Marshal(map[string]any{"index": size.Purged, sizeCutoffName: size.Cutoff})
	}
	return r
}
