// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestFleet(t *testing.T) {
	var mu sync.Mutex
	samples, connections, late := map[string]bool{}, map[string]bool{}, 0
	srv := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		raw, err := snappy.Decode(nil, body)
		assert.NoError(t, err)
		var request prompb.WriteRequest
		assert.NoError(t, request.Unmarshal(raw))
		mu.Lock()
		defer mu.Unlock()
		connections[r.RemoteAddr] = true
		for _, s := range request.Timeseries {
			assert.True(t, slices.IsSortedFunc(s.Labels, func(a, b prompb.Label) int { return strings.Compare(a.Name, b.Name) }))
			samples[fmt.Sprint(s.Labels, s.Samples[0].Timestamp)] = true
			if time.Since(time.UnixMilli(s.Samples[0].Timestamp)) > time.Hour {
				late++
			}
		}
	}))
	defer srv.Close()
	const interval, perRound = 2 * time.Millisecond, (3 + backlogSpeed) * 5
	report := Fleet{Senders: 3, Series: 5, Late: 1, Interval: interval}.Run(t.Context(), []string{srv.URL}, interval, 2*interval)
	require.Empty(t, report.Errors)
	require.Equal(t, 2*perRound, report.Samples)
	require.Len(t, samples, 3*perRound)
	require.Equal(t, 3*backlogSpeed*5, late)
	require.Len(t, connections, 3)
}
