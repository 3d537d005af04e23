// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler_test

import (
	"github.com/deucaliondb/deucalion/monitor/island"
	"github.com/deucaliondb/deucalion/monitor/ruler"
)

var (
	_ ruler.FullCluster = island.RulerView{}
	_ ruler.FullCluster = (*ruleNode)(nil)
)
