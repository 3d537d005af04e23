// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"log/slog"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/prometheus/client_golang/prometheus"
)

// Needed is the former name of [OldestNotUploaded].
//
// Deprecated: Use OldestNotUploaded.
type Needed = OldestNotUploaded

// Keep is the former name of [Register].
//
// Deprecated: Use Register.
func Keep(n *cluster.Node, f *fsm.FSM, limits Limits, needed OldestNotUploaded, logger *slog.Logger, reg prometheus.Registerer) {
	Register(n, f, limits, needed, logger, reg)
}
