// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"slices"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// An island can fail before its merge, or stay cut off while the others regain their quorum. Nobody
// can then ask it for its status, so the outage record lists the nodes that may hold samples.

// unmergedOutage is an outage, and the nodes that have not reported an empty store since.
type unmergedOutage struct {
	outage
	Nodes []string `json:"nodes"`
}

// forgetMerged removes the nodes that have no store or are no longer in the cluster. If a live node has
// samples of a whole outage, it also removes the absent ones, which have usually caused that outage.
func (r *outageRecord) forgetMerged(members []cluster.Member, servers []string) {
	var remaining []unmergedOutage
	for _, o := range r.Unmerged {
		isFilled := len(peersWhere(members, o.isFilledBy)) > 0
		o.Nodes = slices.DeleteFunc(o.Nodes, func(id string) bool {
			m, isLive := findMember(members, id)
			if !isLive {
				return isFilled || !slices.Contains(servers, id)
			}
			status, known := protocol.IslandAttr.Get(m).LastKnown()
			return known && !m.Stale && !status.Store
		})
		if len(o.Nodes) > 0 {
			remaining = append(remaining, o)
		}
	}
	r.Unmerged = remaining[max(0, len(remaining)-maxOutages):]
}

func (o outage) isFilledBy(s protocol.IslandStatus) bool {
	return s.Newest.After(o.From) && s.Oldest.Sub(o.From) < maxStateAge && o.To.Sub(s.Newest) < maxStateAge
}

// absent returns the ranges of the nodes that may hold samples and are not live.
func (r outageRecord) absent(members []cluster.Member) (all []unmerged) {
	for _, o := range r.Unmerged {
		for _, id := range o.Nodes {
			if _, isLive := findMember(members, id); !isLive {
				all = append(all, unmerged{peer{id: id}, o.From.UnixMilli(), o.To.UnixMilli(), true})
			}
		}
	}
	return all
}

func findMember(members []cluster.Member, id string) (_ cluster.Member, found bool) {
	n := slices.IndexFunc(members, func(m cluster.Member) bool { return m.ID == id })
	if n < 0 {
		return cluster.Member{}, false
	}
	return members[n], true
}
