// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rolloutcheck

import (
	"fmt"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
)

// WithPushed adds the pushed configuration to s, the Status of members. current is the cluster's
// version, or 0. A node that follows pushes agrees only if it runs that version.
func WithPushed(s rollout.Status, members []peers.Status, current uint64) rollout.Status {
	for i, m := range members {
		own, follows := protocol.PushedConfigField.Get(m).LastKnown()
		n := &s.Nodes[i]
		if !follows || n.State == rollout.Unreachable {
			continue
		}
		s.Version, n.Version = current, &own.Version
		switch {
		case own.Error != "":
			n.State, n.Detail = rollout.ReloadFailed, fmt.Sprintf("cannot load version %d: %s", current, own.Error)
		case own.Override:
			n.State = rollout.Pending
			n.Detail = fmt.Sprintf("runs files that were pushed without a quorum, in place of version %d; "+
				"with a quorum, the majority's jobs and rules apply, so run deucalion config push then", own.Version)
		case own.Version == 0 && current == 0:
			n.State, n.Detail = rollout.Pending, "has no configuration yet; run deucalion config push"
		case own.Version != current:
			n.State, n.Detail = rollout.Pending, fmt.Sprintf("runs version %d instead of version %d", own.Version, current)
		}
		s.Agreed = s.Agreed && n.State == rollout.Agrees
	}
	return s
}
