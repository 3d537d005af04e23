// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// A sender that catches up puts histograms and their stale markers into one request.
func TestTypeChangeWithinAnEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, to := newStockSolo(t, bothProtocols, "")
		s.addSamples("h", storage.Sample{T: 500, FH: gauge(1, 2)})
		stale := math.Float64frombits(value.StaleNaN)
		_, err := testnode.Write(t.Context(), s.log.FSM, s.log, func(b *fsm.Batch) {
			b.Series(labels.FromStrings("__name__", "h"))
			for _, x := range []storage.Sample{{T: 1000, FH: gauge(1, 2)}, {T: 2000, V: stale}, {T: 3000, FH: gauge(1, 2)}, {T: 4000, V: stale}} {
				b.Add(x)
			}
			b.Series(labels.FromStrings("__name__", "other"))
			b.Add(storage.Sample{T: 1000, FH: gauge(1, 2)})
		})
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.Zero(t, s.metric(droppedMetric))
		require.EqualValues(t, 6, to.samples())
	})
}
