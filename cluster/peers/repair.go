// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import "slices"

// MayRepair reports whether node self may restart to repair corrupt data. A node may be unable to
// vote during its repair, so all other members must be reachable, able to vote and otherwise
// healthy. Several corrupt nodes repair one at a time. Those whose FSM the corruption has stopped
// go first, because they are already out of service, and ties are broken by node ID.
//
// The other voters must also have stored the log up to committed, a recent commit index, because one
// that is still catching up cannot acknowledge writes.
func MayRepair(self string, members []Status, committed uint64) bool {
	own := Status{ID: self}
	if i := slices.IndexFunc(members, func(s Status) bool { return s.ID == self }); i >= 0 {
		own = members[i]
	}
	for _, s := range members {
		switch {
		case s.ID == self:
		case s.Role == RoleUnreachable || s.Recovering != "":
			return false
		case s.Err != "" && s.Damaged == "":
			return false
		case s.Voter && s.Damaged == "" && s.LastIndex < committed:
			return false
		case s.Damaged != "" && repairsBefore(s, own):
			return false
		}
	}
	return true
}

func repairsBefore(a, b Status) bool {
	if stopped := a.Err != ""; stopped != (b.Err != "") {
		return stopped
	}
	return a.ID < b.ID
}
