// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// describeUnequalFlags returns a warning for each flag for which the members report several values.
// A member that is unreachable reports none.
func describeUnequalFlags(members []peers.Status) (warnings []string) {
	byNode, distinct := map[string][]string{}, map[string]map[string]bool{}
	for _, m := range members {
		for flag, value := range protocol.LocalFlagsField.Get(m).Or(nil) {
			if distinct[flag] == nil {
				distinct[flag] = map[string]bool{}
			}
			distinct[flag][value] = true
			byNode[flag] = append(byNode[flag], m.ID+": "+value)
		}
	}
	for _, flag := range slices.Sorted(maps.Keys(distinct)) {
		if len(distinct[flag]) > 1 {
			warnings = append(warnings, fmt.Sprintf("--%s differs between the nodes (%s), and each uses its own value; configure all nodes alike",
				flag, strings.Join(byNode[flag], ", ")))
		}
	}
	return warnings
}
