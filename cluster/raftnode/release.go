// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// CheckPeerReleases returns an error if a report comes from a member that is older than the previous
// release. While such a member runs, its cluster has not had the full stop that the upgrade needs.
func CheckPeerReleases(reports map[string]peers.Report) error {
	var old []string
	for _, id := range slices.Sorted(maps.Keys(reports)) {
		r := reports[id]
		// An old node stops its state machine as soon as it learns that the level has risen.
		takesPart := len(r.Voters) > 0 && r.Err == ""
		if takesPart && r.Level < entry.LevelPreviousRelease {
			old = append(old, fmt.Sprintf("node %s (log format level %d)", id, r.Level))
		}
	}
	if len(old) == 0 {
		return nil
	}
	return fmt.Errorf("this version cannot run beside a release older than %s, as on %s; "+
		"to upgrade, take a backup, stop all nodes of that release, and then start every node with this version; "+
		"first take the steps in UPGRADING-OLD-VERSIONS.md in the source tree, because some prevent a loss of data; "+
		"this node's data is unchanged, so its earlier version can also run again", entry.PreviousRelease, strings.Join(old, " and "))
}
