// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"time"

	"github.com/deucaliondb/deucalion/cluster"
)

// fullLog extends ShipLog, which is released and cannot grow.
type fullLog interface {
	ShipLog
	timedLog
}

var _ fullLog = (*cluster.Node)(nil)

func resolveLog(l ShipLog) fullLog {
	if full, ok := l.(fullLog); ok {
		return full
	}
	return basicLog{l}
}

// basicLog adapts a ShipLog that has only the released methods.
type basicLog struct{ ShipLog }

func (basicLog) AppendedAt(uint64) (time.Time, bool) { return time.Time{}, false }
