// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
)

// simulatedEndpoint has the default deadlines. Its requests never reach the network.
const simulatedEndpoint = "remote_write: [{url: 'http://sink.invalid', queue_config: {max_samples_per_send: 7}}]"

// newSimulatedSolo returns a Shipper and its endpoint for use in simulated time.
func newSimulatedSolo(t *testing.T, config string, options ...func(*ShipperOptions)) (*solo, *sink) {
	to := &sink{got: map[string]int{}}
	s := newSolo(t, loadConfig(t, config), append(options, func(o *ShipperOptions) {
		o.Transport = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
			time.Sleep(time.Millisecond)
			w := httptest.NewRecorder()
			to.ServeHTTP(w, r)
			return w.Result(), nil
		})
	})...)
	synctest.Wait()
	return s, to
}

// Full batches leave at once, and the queue is rarely inspected, but the position keeps up.
func TestFeedWaitsForEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const seconds, perSecond = 60, 10
		s, to := newSimulatedSolo(t, simulatedEndpoint)
		var inspections atomic.Int64
		s.metrics.running[0].queue.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "inspections"},
			func() float64 { return float64(inspections.Add(1)) }))
		time.Sleep(20 * time.Millisecond)
		for second := range seconds {
			for i := range perSecond {
				s.add(fmt.Sprint("m", i), time.Now().UnixMilli(), 1)
			}
			time.Sleep(50 * time.Millisecond)
			require.Less(t, (second+1)*perSecond-len(to.seen()), 7, "unsent samples in second %d", second)
			time.Sleep(950 * time.Millisecond)
			applied, _ := s.log.FSM.Applied()
			position, _ := s.log.FSM.MinSendPosition()
			require.Less(t, applied-position, uint64(9*perSecond))
		}
		require.Less(t, inspections.Load(), int64(2*seconds))

		time.Sleep(5 * time.Second)
		require.Len(t, to.seen(), seconds*perSecond)
		inspections.Store(0)
		time.Sleep(time.Minute)
		require.Zero(t, inspections.Load())
	})
}

func TestNoPollsWithoutEndpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newSimulatedSolo(t, "")
		var polls atomic.Int64
		go s.poll(t.Context(), func() { polls.Add(1) })
		time.Sleep(pollInterval / 2)
		pollsPerMinute := func(config string) int {
			require.NoError(t, s.ApplyConfig(loadConfig(t, config)))
			time.Sleep(5 * time.Second)
			polls.Store(0)
			time.Sleep(time.Minute)
			return int(polls.Load())
		}
		require.Zero(t, pollsPerMinute(""))
		require.Equal(t, 60, pollsPerMinute(simulatedEndpoint))
		require.Zero(t, pollsPerMinute(""))

		require.NotEmpty(t, s.log.FSM.SendPositions())
		time.Sleep(orphanRetention)
		require.Empty(t, s.log.FSM.SendPositions())
	})
}

// This fails if a new version of Prometheus needs a WAL, or reports its absence in other words.
func TestQueueHasNoWAL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, err := os.Create(filepath.Join(t.TempDir(), "log"))
		require.NoError(t, err)
		defer log.Close()
		s, to := newSimulatedSolo(t, simulatedEndpoint, func(o *ShipperOptions) {
			require.NoError(t, os.MkdirAll(filepath.Join(o.Dir, "remote-write", "wal"), 0o777))
			o.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		})
		time.Sleep(7 * time.Second)
		to.await(t, s.add("m", 1000, 1))
		require.NoDirExists(t, s.dir)
		warnings, err := os.ReadFile(log.Name())
		require.NoError(t, err)
		require.Empty(t, string(warnings))
	})
}
