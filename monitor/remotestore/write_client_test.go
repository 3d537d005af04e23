// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/stretchr/testify/require"
)

// The client detects that the queue has canceled its shards.
func TestClientDetectsCanceledShards(t *testing.T) {
	inner := &fakeClient{err: errors.New("no")}
	c := newQueueClient(inner, prometheus.NewCounter(prometheus.CounterOpts{}))
	shards, kill := context.WithCancel(t.Context())
	_, err := c.Store(shards, nil, 0)
	require.ErrorIs(t, err, inner.err)
	require.False(t, c.mayHaveDropped())
	next := context.WithValue(t.Context(), metadataKey{}, true)
	_, _ = c.Store(next, nil, 0)
	require.False(t, c.mayHaveDropped())
	kill()
	require.True(t, c.mayHaveDropped())
	_, _ = c.Store(t.Context(), nil, 0) // A new set of shards.
	require.True(t, c.mayHaveDropped())
	c.abandon()
	_, err = c.Store(t.Context(), nil, 0)
	require.ErrorIs(t, err, errAbandoned)
	require.False(t, errors.As(err, &remote.RecoverableError{}))
}

// A rejected metadata request is not bisected, because it has no series.
func TestRejectedMetadataIsNotBisected(t *testing.T) {
	inner := &fakeClient{err: errors.New("server returned HTTP status 400 Bad Request: no metadata here")}
	c := newQueueClient(inner, prometheus.NewCounter(prometheus.CounterOpts{}))
	c.mayRepeat.Store(true)
	req, err := (&prompb.WriteRequest{Metadata: []prompb.MetricMetadata{{MetricFamilyName: "m", Help: "help text"}}}).Marshal()
	require.NoError(t, err)
	req = snappy.Encode(nil, req)
	_, err = c.Store(context.WithValue(t.Context(), metadataKey{}, true), req, 0)
	require.ErrorIs(t, err, inner.err, "the rejection must be reported")
	require.Equal(t, 1, inner.requests)
	require.NoError(t, c.sendHalves(t.Context(), nil, 0), "an empty request must not be bisected")
	require.Equal(t, 1, inner.requests)
}

type fakeClient struct {
	err      error
	requests int
}

func (c *fakeClient) Store(context.Context, []byte, int) (remote.WriteResponseStats, error) {
	c.requests++
	return remote.WriteResponseStats{}, c.err
}

func (c *fakeClient) Name() string { return "fake" }

func (c *fakeClient) Endpoint() string { return "fake" }

// After a failover, the new samples in a request are delivered even if the endpoint rejects whole
// requests that contain an old sample.
func TestRejectedRequestIsBisected(t *testing.T) {
	to := newSink(t)
	to.ordered = map[string]int64{}
	s := newSolo(t, to.conf(t))
	s.awaitPositions(1)
	s.resign()
	var want []string
	for i := range 30 {
		want = append(want, s.add(fmt.Sprint("m", i%3), int64(1000+i), float64(i)))
	}
	to.mu.Lock()
	// One shard was ahead of the other.
	to.ordered[`{__name__="m0"}`], to.ordered[`{__name__="m1"}`] = 1018, 1001
	to.mu.Unlock()
	s.lead()
	var missing []string
	for i, x := range want {
		if i%3 != 0 || i >= 18 {
			missing = append(missing, x)
		}
	}
	to.await(t, missing...)
	require.NotContains(t, to.seen(), want[0])
	to.await(t, s.add("m0", 5000, 1))
	require.Zero(t, s.metric("prometheus_remote_storage_samples_failed_total"))
	require.Equal(t, 6.0, s.metric("deucalion_remote_storage_repeats_refused_total"))
}
