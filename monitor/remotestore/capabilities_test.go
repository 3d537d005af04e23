// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/monitor/internal/testnode"
)

// The fake takes the same branches as a real node.
var _ fullLog = (*testnode.Solo)(nil)

// hourOldLog has entries that were all appended an hour ago.
type hourOldLog struct{ ShipLog }

func (hourOldLog) FirstLogIndex() uint64               { return 1 }
func (hourOldLog) AppendedAt(uint64) (time.Time, bool) { return time.Now().Add(-time.Hour), true }

func TestLogWithoutTimesReportsNoDelay(t *testing.T) {
	f := &feed{log: resolveLog(hourOldLog{})}
	f.delivered.Store(&logPosition{})
	require.GreaterOrEqual(t, f.delay(), time.Hour)
	f.log = resolveLog(struct{ ShipLog }{hourOldLog{}})
	require.Zero(t, f.delay())
}
