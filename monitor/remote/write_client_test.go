// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// With a backlog, the position advances without a drain. Some requests hang, so the shards drift apart.
func TestPositionNeverPassesUnsentSamples(t *testing.T) {
	for name, tc := range map[string]struct{ series, positions int }{
		"all shards are busy":       {8, 25},
		"one shard gets no samples": {3, 3},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, to := newSimulatedSolo(t, "remote_write: [{url: 'http://sink.invalid', "+
					"queue_config: {min_shards: 4, max_shards: 4, max_samples_per_send: 2, capacity: 10}}]")
				var mu sync.Mutex
				rng, client := rand.New(rand.NewPCG(1, 1)), s.endpoints[0].client.Load().Client
				next := client.Transport
				client.Transport = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
					mu.Lock()
					latency := time.Duration(rng.ExpFloat64() * rng.ExpFloat64() * float64(400*time.Millisecond))
					mu.Unlock()
					time.Sleep(latency)
					return next.RoundTrip(r)
				})
				first, _ := s.log.FSM.Applied()
				var samples []string
				for i := range 3000 {
					samples = append(samples, s.add(fmt.Sprint("m", i%tc.series), int64(i), 1))
				}
				checked, positions := 0, 0
				for deadline := time.Now().Add(time.Hour); checked < len(samples); time.Sleep(time.Millisecond) {
					require.True(t, time.Now().Before(deadline), "the position is stuck")
					delivered := min(int(s.metrics.running[0].delivered.Load().index)-int(first), len(samples))
					if delivered <= checked {
						continue
					}
					seen := to.seen()
					for _, x := range samples[checked:delivered] {
						require.Equal(t, 1, seen[x], x)
					}
					checked = delivered
					positions++
				}
				require.GreaterOrEqual(t, positions, tc.positions)
			})
		})
	}
}
