// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package kubernetes_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// password is that of every user.
const password = "secret"

// client connects to the Service again for each request, so that it meets every endpoint.
func (s *site) client() *client.Client {
	s.t.Helper()
	address := s.run(`kubectl get service "$NAME" -o jsonpath='{.spec.clusterIP}:{.spec.ports[0].port}'`)
	c := client.New("http://" + address + s.prefix)
	if s.tls != nil {
		c.URL = "https://admin:" + password + "@" + address + s.prefix
	}
	c.HTTP = &http.Client{Timeout: 15 * time.Second, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: s.tls}}
	return c
}

func (s *site) awaitValue(expr string, want float64) {
	s.t.Helper()
	c := s.client()
	s.await(func() error { return c.Expect(s.t.Context(), expr, want) })
}

func sample(name string) []prompb.TimeSeries {
	return []prompb.TimeSeries{{Labels: client.Labels("__name__", name), Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}}}}
}

// store writes one sample as soon as the cluster accepts it.
func (s *site) store(name string) {
	s.t.Helper()
	c, series := s.client(), sample(name)
	s.await(func() error { return c.Write(s.t.Context(), series) })
}

// awaitCluster waits for a cluster that accepts writes, has exactly the given number of members, and
// still has the sample "before".
func (s *site) awaitCluster(voters int) {
	s.t.Helper()
	c := s.client()
	s.await(func() error {
		var status struct{ Nodes []struct{ Voter, Alive bool } }
		err := c.Data(s.t.Context(), "/api/v1/cluster", nil, &status)
		for _, n := range status.Nodes {
			if !n.Voter || !n.Alive || len(status.Nodes) != voters {
				return fmt.Errorf("want %d live voters, got %+v", voters, status.Nodes)
			}
		}
		return err
	})
	s.store("after")
	s.awaitValue("max_over_time(before[1h])", 1)
}

// withoutOutage runs change while a client writes and queries without retries. No request may fail,
// every sample must be stored, and the dead man's switch must keep firing.
func (s *site) withoutOutage(change func()) {
	s.t.Helper()
	const alert = "DeucalionDeadMansSwitch"
	s.await(func() error { return s.alerts.CheckReceived(alert, time.Time{}) })
	start := time.Now()
	s.withoutFailedRequest(change)
	end := time.Now()
	s.await(func() error { return s.alerts.CheckReceived(alert, end) })
	// It is sent again at the first evaluation after a minute, so every 90 seconds.
	require.Less(s.t, s.alerts.LongestGap(alert, start, time.Now()), 2*time.Minute)
}

func (s *site) withoutFailedRequest(change func()) {
	s.t.Helper()
	s.store("before")
	c := s.client().At(client.Linearizable)
	running, stop := context.WithCancel(s.t.Context())
	defer stop()
	result := make(chan error, 1)
	go func() {
		var err error
		for written := 1.0; err == nil && running.Err() == nil; written++ {
			time.Sleep(500 * time.Millisecond)
			err = errors.Join(c.Write(s.t.Context(), sample("load")), c.Expect(s.t.Context(), "count_over_time(load[1h])", written))
		}
		if err != nil {
			err = fmt.Errorf("at %s: %w", time.Now().Format(time.TimeOnly), err)
		}
		result <- err
	}()
	change()
	stop()
	require.NoError(s.t, <-result)
}
