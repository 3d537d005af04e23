// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// logLines collects a receiver's log at the default level.
type logLines struct{ bytes.Buffer }

func (l *logLines) attach(c *remotewrite.Config) { c.Logger = slog.New(slog.NewTextHandler(l, nil)) }

// take returns the lines since the last call, sorted by their reason.
func (l *logLines) take() (lines []string) {
	for line := range strings.Lines(l.String()) {
		_, line, _ = strings.Cut(line, " ")
		lines = append(lines, line)
	}
	l.Reset()
	slices.Sort(lines)
	return lines
}

// asUser passes requests to h as the HTTP server does for a user, each on a new connection.
func asUser(name string, h http.Handler) http.Handler {
	port := 1000
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		port++
		r = r.WithContext(web.WithCaller(r.Context(), web.Caller{Password: web.PasswordVerified, User: name}))
		r.RemoteAddr = fmt.Sprintf("192.0.2.7:%d", port)
		r.Header.Set("User-Agent", "checkout/1")
		h.ServeHTTP(w, r)
	})
}

func TestRejectedSamplesAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log logLines
		r := newReceiver(t, log.attach)
		r.handler = asUser("shop", r.handler)
		r.v1(t, series("orders", at(0, 1)))
		require.Empty(t, log.take())

		conflict := snappy.Encode(nil, marshal(t, &prompb.WriteRequest{Timeseries: []prompb.TimeSeries{series("orders", at(0, 2), at(0, 3))}}))
		for range 20 {
			r.post(conflict)
		}
		require.Equal(t, []string{`level=WARN msg="Rejected pushed samples" reason=duplicate samples=2 ` +
			`err="duplicate sample for timestamp for series {__name__=\"orders\"} at 1700000000000" ` +
			`user=shop remote_addr=192.0.2.7:1002 forwarded_for="" user_agent=checkout/1 suppressed=0` + "\n"}, log.take())

		r.post(conflict, "X-Forwarded-For", "198.51.100.1", "X-Deucalion-Caller", "user=other")
		require.Regexp(t, `user=shop .* forwarded_for=198.51.100.1 `, log.take(), "a noisy caller must not hide another")

		time.Sleep(time.Minute)
		r.post(conflict)
		require.Regexp(t, `suppressed=19\n`, log.take())

		for i := range 250 {
			r.post(conflict, "X-Forwarded-For", fmt.Sprint("203.0.113.", i))
		}
		require.Len(t, log.take(), 99, "the number of lines must be bounded")
		r.v1(t, series("future", at(1e9, 1)))
		require.Regexp(t, `reason=out_of_bounds .*future`, log.take(), "a noisy reason must not hide another")
		time.Sleep(time.Minute)
		r.post(conflict, "X-Forwarded-For", "203.0.113.249")
		require.Regexp(t, `203.0.113.249 .* suppressed_of_other_callers=151\n`, log.take())
	})
}

// Each reason gets a series, also if the response has no room for it.
func TestEveryReasonIsLoggedWithASeries(t *testing.T) {
	var log logLines
	r := newReceiver(t, log.attach)
	r.v1(t, series("orders", at(0, 1)))
	r.FSM.LimitSeries(fsm.SeriesLimit{Series: 1, Node: "n1"})
	request := slices.Repeat([]prompb.TimeSeries{series("future", at(1e9, 1))}, 20)
	got := r.v1(t, append(request, series("orders", at(0, 2)), series("fresh", at(0, 1)))...)
	require.Regexp(t, `^too many series.*raise the limit`, got.text)
	lines := log.take()
	require.Len(t, lines, 3)
	require.Regexp(t, `reason=duplicate samples=1 .*orders`, lines[0])
	require.Regexp(t, `reason=out_of_bounds samples=20 .*future`, lines[1])
	require.Regexp(t, `reason=too_many_series samples=1 .*fresh.*raise the limit`, lines[2])
}

func TestRejectionLogOmitsSecretsAndHugeLabels(t *testing.T) {
	huge := strings.Repeat("x", 10_000)
	for name, pairs := range map[string][]string{
		"password":   {"__name__", "probe", "instance", "https://admin:hunter2@db/"},
		"huge value": {"__name__", "probe", "sql", huge},
		"huge name":  {"__name__", "probe", huge, "1", huge, "2"},
	} {
		var log logLines
		r := newReceiver(t, log.attach)
		request := &prompb.WriteRequest{Timeseries: []prompb.TimeSeries{{Labels: pbLabels(pairs...), Samples: []prompb.Sample{at(1e9, 1)}}}}
		r.post(snappy.Encode(nil, marshal(t, request)), "User-Agent", huge, "Authorization", "Bearer hunter2")
		require.Contains(t, log.String(), "probe", name)
		require.NotContains(t, log.String(), "hunter2", name)
		require.Less(t, log.Len(), 3000, name)
	}
}

func TestRejectedRequestsAreLogged(t *testing.T) {
	var log logLines
	r := newReceiver(t, func(c *remotewrite.Config) {
		log.attach(c)
		c.MaxBodyBytes = 100
	})
	r.handler = asUser("shop", r.handler)
	r.post([]byte("\x05garbage"))
	require.Regexp(t, `reason=malformed status=400 .* user=shop`, log.take())
	r.post(make([]byte, 101))
	require.Regexp(t, `reason=too_large status=413 .* user=shop`, log.take())
	r.post(nil, "Content-Encoding", "gzip")
	require.Regexp(t, `reason=unsupported_format status=415 .* user=shop`, log.take())

	request := httptest.NewRequest(http.MethodPost, "/api/v1/otlp/v1/metrics", strings.NewReader(`{"token": "hunter2", oops}`))
	request.Header.Set("Content-Type", "application/json")
	asUser("sdk", r.otlp).ServeHTTP(httptest.NewRecorder(), request)
	require.Regexp(t, `reason=malformed status=400 .* user=sdk`, log.String())
	require.NotContains(t, log.String(), "hunter2")
}

// The leader logs a rejected delta with its sender, also if another node has forwarded it.
func TestRejectedDeltasAreLoggedWithOriginalCaller(t *testing.T) {
	for node := range 2 {
		var log logLines
		c := newDeltaCluster(t, entry.Settings{}, log.attach)
		c.send(t, node, 5000, 1).accepted(t)

		c.nodes[node].otlp = asUser("sdk", c.nodes[node].otlp)
		c.send(t, node, 0, 7)
		require.Regexp(t, `reason=late_delta samples=1 .*a_total.* user=sdk remote_addr=192.0.2.7:1001 .*user_agent=checkout/1`, log.take())
	}
}
