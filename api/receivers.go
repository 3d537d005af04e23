// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// receivers returns the sorted names of the protocols that o enables. The result is never nil.
func receivers(o remotewrite.Options) []string {
	names := []string{}
	if o.EnableRemoteWrite {
		names = append(names, o.Accept.Strings()...)
	}
	if o.EnableOTLP {
		names = append(names, "otlp")
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// ReceiversWarning returns a warning if the members accept different protocols, and otherwise "".
// Senders do not retry a request that a node has refused for that reason.
func ReceiversWarning(members []peers.Status) string {
	var each []string
	distinct := map[string]bool{}
	for _, m := range members {
		names := protocol.ReceiversField.Get(m).Or(nil)
		if names == nil { // The node is unreachable or still starting.
			continue
		}
		refusesWrites := slices.ContainsFunc(protocol.DegradedField.Get(m).Or(nil), func(c health.Condition) bool {
			return c.Reason == health.MissingFeature
		})
		if refusesWrites { // Its status 503 makes senders retry.
			continue
		}
		text := cmp.Or(strings.Join(names, " and "), "none")
		distinct[text] = true
		each = append(each, m.ID+": "+text)
	}
	if len(distinct) < 2 {
		return ""
	}
	return fmt.Sprintf("the nodes accept different protocols (%s), so senders behind a load balancer lose samples; "+
		"give all nodes the same --web.enable-otlp-receiver and remote-write receiver flags", strings.Join(each, ", "))
}
