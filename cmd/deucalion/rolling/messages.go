// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rolling

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

const blockedAdvice = `"deucalion peers" shows the state of each node. Start or repair the missing ones, and run this command again. ` +
	`If a node is down since an upgrade, install the earlier package on it; systemd then starts it by itself.`

// failureAdvice says where to find out why n has not come back, and how to go on.
func failureAdvice(n Node) string {
	advice := fmt.Sprintf(`Read the log of node %s, such as with "sudo journalctl -u deucalion -n 50" on its machine, or with "docker logs" or "kubectl logs". `+
		"If the node is only slow, raise --timeout. Otherwise correct the flags, or put the earlier package back, on all nodes. ", n.ID)
	if n.State != nil && n.State.InPlace {
		return advice + "Start the node if it has exited, and run this command again."
	}
	return advice + "systemd then starts the node by itself. Once it is back, run this command again."
}

// summary says how far the restart has come.
func (r *roll) summary() string {
	list := func(ids []string) string { return cmp.Or(strings.Join(ids, ", "), "none") }
	return fmt.Sprintf("%s: %s. Not %s: %s.", r.work.Done, list(r.restarted), strings.ToLower(r.work.Done), list(slices.Sorted(maps.Keys(r.pending))))
}

// describeRestart returns what an operator should know about the way in which n restarts.
func describeRestart(n Node) string {
	if n.State != nil && n.State.InPlace {
		return " (in place, with the same command line and environment)"
	}
	return ""
}

func describeReturn(n Node) string {
	switch {
	case n.Disk != "":
		return "; its disk is still low"
	case n.NotReady() != "":
		return "; it is not ready, because the disks of other nodes are low"
	}
	return ""
}
