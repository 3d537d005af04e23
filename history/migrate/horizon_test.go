// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/expiry"
)

func TestUndoWindowHoldsTheHorizonOfTheBucket(t *testing.T) {
	before := expiry.State{Times: expiry.Times{Local: time.Hour, Bucket: 90 * time.Hour}}
	for name, bucket := range map[string]time.Duration{"shortened": 2 * time.Hour, "removed": 0} {
		times := expiry.Times{Local: time.Hour, Bucket: bucket}
		after := expiry.NewState(nil, times, before.ReplacedBy(nil, times, 172*hour), 100*hour)
		from, recorded := keptInBucket(after, time.UnixMilli(100*hour))
		require.True(t, recorded, name)
		require.EqualValues(t, 10*hour, from, name)
	}
}
