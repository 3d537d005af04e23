// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// exchange is a request that a sender must make, and the response to it.
type exchange struct {
	probe  bool
	status int
	conn   httptrace.GotConnInfo
}

// playExchanges stores one request, requires exactly the given exchanges, and returns the error.
func playExchanges(ctx context.Context, t *testing.T, c *sender, script []exchange) error {
	t.Helper()
	const samples = "samples"
	respondWith(c.endpoint, func(r *http.Request) int {
		require.NotEmpty(t, script, "too many requests")
		next := script[0]
		script = script[1:]
		body, err := io.ReadAll(r.Body)
		require.NoError(t, err)
		require.Equal(t, next.probe, string(body) != samples, "whether the request is a probe")
		httptrace.ContextClientTrace(r.Context()).GotConn(next.conn)
		return next.status
	})
	_, err := c.Store(ctx, []byte(samples), 0)
	require.Empty(t, script, "too few requests")
	return err
}

func respondWith(e *endpoint, respond func(*http.Request) int) {
	e.client.Load().Client = &http.Client{Transport: roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		status := respond(r)
		return &http.Response{StatusCode: status, Status: strconv.Itoa(status), Body: http.NoBody}, nil
	})}
}

func TestRequestsAfterRejection(t *testing.T) {
	const write, probe = false, true
	conn := func(reused bool) httptrace.GotConnInfo {
		return httptrace.GotConnInfo{Conn: &net.TCPConn{}, Reused: reused}
	}
	old, pooled, dialed, redialed := conn(true), conn(true), conn(false), conn(false)
	for _, proto := range []string{"prometheus.WriteRequest", "io.prometheus.write.v2.Request"} {
		s := follower(t, "{url: 'http://store/', protobuf_message: "+proto+"}")
		s.opts.Cluster.Roster = fakeCluster{a: []protocol.RemoteWriteEndpoint{{ID: s.endpoints[0].id, Probe: protocol.ProbePassed}}}
		for name, tc := range map[string]struct {
			script  []exchange
			status  int
			inDoubt bool
		}{
			"invalid samples are sent once":  {[]exchange{{write, 400, old}, {probe, 204, old}}, 400, false},
			"invalid samples, no keep-alive": {[]exchange{{write, 400, dialed}, {probe, 204, redialed}}, 400, false},
			"invalid samples on a new connection": {
				[]exchange{{write, 400, dialed}, {probe, 204, old}, {write, 400, old}, {probe, 204, old}, {write, 400, old}, {probe, 204, old}}, 400, false,
			},
			"certificate renewed before a probe": {
				[]exchange{{write, 400, dialed}, {probe, 400, dialed}, {write, 400, dialed}, {probe, 204, redialed}, {write, 204, redialed}}, 0, true,
			},
			"connection from before the expiry": {
				[]exchange{{write, 400, dialed}, {probe, 204, old}, {write, 400, pooled}, {probe, 204, old}, {write, 204, old}}, 0, false,
			},
		} {
			t.Run(proto+"/"+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s.access = accessState{}
					c := &sender{shipper: s, endpoint: s.endpoints[0]}
					require.Equal(t, tc.status, statusOf(playExchanges(t.Context(), t, c, tc.script)))
					require.False(t, c.failing.Load())
					require.Equal(t, tc.inDoubt, s.report()[0].InDoubt)
				})
			})
		}
	}
}

func TestRejectionsThatNeedNoProbe(t *testing.T) {
	s := follower(t, "{url: 'http://store/'}")
	c := &sender{shipper: s, endpoint: s.endpoints[0]}
	require.Equal(t, 400, statusOf(playExchanges(t.Context(), t, c, []exchange{{status: 400}})), "single node")

	s.opts.Cluster.Roster = fakeCluster{}
	metadata := new(connTrace).attach(context.WithValue(t.Context(), metadataKey{}, true))
	require.Equal(t, 400, statusOf(playExchanges(metadata, t, c, []exchange{{status: 400}})), "metadata")
}

// The endpoint finds probes invalid too, and a voter is down.
func TestInvalidSamplesShareOneGracePeriod(t *testing.T) {
	s := follower(t, "{url: 'http://store/'}")
	s.opts.Cluster.Roster = fakeCluster{a: []protocol.RemoteWriteEndpoint{{ID: s.endpoints[0].id, Probe: protocol.ProbePassed, ProbeStatus: 400}}}
	synctest.Test(t, func(t *testing.T) {
		c := &sender{shipper: s, endpoint: s.endpoints[0]}
		for range 2 {
			start := time.Now()
			for _, status := range []int{400, 204, 400, 204, 400} {
				respondWith(c.endpoint, func(*http.Request) int { return status })
				_, err := c.Store(t.Context(), []byte("samples"), 0)
				require.Equal(t, status == 204, err == nil)
			}
			require.InDelta(t, dropGrace, time.Since(start), float64(maxRejectionDelay))
			time.Sleep(contentGraceInterval)
		}
	})
}

// A probe holds for further rejections with the same message, but not for an expired certificate.
func TestRejectionsShareAProbe(t *testing.T) {
	s := follower(t, "{url: 'http://store/'}")
	s.opts.Cluster.Roster = fakeCluster{a: []protocol.RemoteWriteEndpoint{{ID: s.endpoints[0].id, Probe: protocol.ProbePassed}}}
	synctest.Test(t, func(t *testing.T) {
		c := &sender{shipper: s, endpoint: s.endpoints[0]}
		probes, probeStatus := 0, http.StatusNoContent
		respondWith(c.endpoint, func(*http.Request) int {
			probes++
			return probeStatus
		})
		judge := func(message string) verdict {
			return c.judge(t.Context(), errors.New("server returned HTTP status 400 Bad Request: "+message), &connTrace{})
		}
		for i := range 10 {
			require.Equal(t, nodeAccepted, judge("the limit of series is exceeded by series "+strconv.Itoa(i)))
		}
		require.Equal(t, 1, probes)
		probeStatus = http.StatusBadRequest
		require.Equal(t, keepRequest, judge("certificate error"))
		time.Sleep(doubtPeriod)
		require.Equal(t, keepRequest, judge("the limit of series is exceeded"))
	})
}

// Prometheus would send one request every five seconds, and lose nothing.
func TestRateLimitThatPrometheusMeets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, to := newSimulatedSolo(t, "remote_write: [{url: 'http://sink.invalid', queue_config: {max_shards: 1}}]")
		var accepted time.Time
		respondWith(s.endpoints[0], func(r *http.Request) int {
			if time.Since(accepted) < 4*time.Second {
				return http.StatusTooManyRequests
			}
			accepted = time.Now()
			to.ServeHTTP(httptest.NewRecorder(), r)
			return http.StatusNoContent
		})
		var want []string
		for range 50 {
			want = append(want, s.add("m", time.Now().UnixMilli(), 1))
			time.Sleep(time.Second)
		}
		to.await(t, want...)
	})
}

func TestOutageCausesNoProbesOfOtherEndpoints(t *testing.T) {
	s := follower(t, "{url: 'http://down/'}, {url: 'http://up/'}")
	down := []protocol.RemoteWriteEndpoint{{ID: s.endpoints[0].id, InDoubt: true, Probe: protocol.ProbeFailed}}
	s.opts.Cluster.Roster = fakeCluster{a: down, b: down}
	probes := 0
	respondWith(s.endpoints[0], func(*http.Request) int { return http.StatusServiceUnavailable })
	respondWith(s.endpoints[1], func(*http.Request) int {
		probes++
		return http.StatusNoContent
	})
	for range 5 {
		s.probeAll(t.Context())
	}
	require.Equal(t, 1, probes)
	s.opts.Cluster.Roster = fakeCluster{a: down, b: []protocol.RemoteWriteEndpoint{{ID: s.endpoints[0].id, Probe: protocol.ProbePassed}}}
	s.probeAll(t.Context())
	require.Equal(t, 2, probes, "a handover needs current probes of all endpoints")
}
