// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package capacity

import (
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/prometheus/client_golang/prometheus"
)

// Offer is the former name of [NodeCapacity].
//
// Deprecated: Use NodeCapacity.
type Offer = NodeCapacity

// Keep is the former name of [Register].
//
// Deprecated: Use Register.
func Keep(n *cluster.Node, f *fsm.FSM, series int64, reg prometheus.Registerer) (follow func()) {
	return Register(n, f, series, reg)
}
