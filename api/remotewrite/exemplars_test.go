// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite_test

import (
	"fmt"
	"testing"
	"time"

	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/solo"
)

func TestExemplarsOutOfOrder(t *testing.T) {
	for name, tc := range map[string]struct {
		window time.Duration
		code   int
		stored []float64
	}{
		"window":    {time.Second, 204, []float64{10, 20, 30, 40, 50}},
		"no window": {0, 400, []float64{30, 40, 50}},
	} {
		t.Run(name, func(t *testing.T) {
			settings := entry.Settings{MinVersion: entry.Level, OutOfOrderWindow: tc.window, MaxExemplars: 10}
			node := solo.New(t, settings, storage.Options{})
			r := newReceiver(t, func(c *remotewrite.Config) { c.FSM, c.Proposer = node.FSM, node })
			r.Node = node
			// Each exemplar has its own TimeSeries, and its time as its value.
			send := func(times ...int64) response {
				var all []writev2.TimeSeries
				for _, ms := range times {
					x := writev2.Exemplar{Timestamp: now.UnixMilli() + ms, Value: float64(ms)}
					all = append(all, writev2.TimeSeries{LabelsRefs: []uint32{1, 2}, Exemplars: []writev2.Exemplar{x}})
				}
				return r.post(v2Body(t, all...), "Content-Type", typeV2)
			}
			for range 2 { // The second pass is a retry.
				unsorted := send(50, 30, 40)
				require.Equal(t, 204, unsorted.code, unsorted.text)
				require.Equal(t, "0 0 3", written(unsorted))
				overtaken := send(20, 10)
				require.Equal(t, tc.code, overtaken.code, overtaken.text)
				require.Equal(t, fmt.Sprint("0 0 ", len(tc.stored)-3), written(overtaken))
				require.Equal(t, 400, send(-950).code, "the window ends a second before the newest exemplar")
				require.Equal(t, tc.stored, r.exemplars(t))
			}
		})
	}
}
