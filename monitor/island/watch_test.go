// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/monitor/island/trigger"
)

// The leader's rules run in the context of a period.
func TestEndOfPeriodCancelsItsContext(t *testing.T) {
	i := &Island{}
	i.progress.Store(newProgress())
	first := i.progress.Load().ctx
	i.setPeriod(trigger.Period{})
	require.NoError(t, first.Err())

	i.setPeriod(trigger.Period{Ended: true})
	require.Error(t, first.Err())
	require.Error(t, i.progress.Load().ctx.Err())

	i.setPeriod(trigger.Period{})
	require.NoError(t, i.progress.Load().ctx.Err())
}
