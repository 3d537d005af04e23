// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// The log has one sample from each of these times: ten minutes, two minutes and a second before this
// node applies a new endpoint.
func TestNewEndpointStartsWhereItWasLoaded(t *testing.T) {
	const section = "remote_write: [{name: new, url: 'http://sink.invalid'}]"
	for name, c := range map[string]struct {
		before     string        // The previous configuration.
		otherVoter time.Duration // How long ago another voter has loaded the endpoint.
		want       int           // The number of samples that it gets.
	}{
		"this node is the first": {"{}", 0, 1},
		"a rollout":              {"{}", 3 * time.Minute, 2},
		"outvoted for long":      {"{}", time.Hour, 2},
		"renamed":                {"remote_write: [{name: old, url: 'http://sink.invalid'}]", 3 * time.Minute, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				voters := &fakeCluster{}
				next := loadConfig(t, section)
				endpoints, err := newEndpoints(next)
				require.NoError(t, err)
				reloadAt := time.Now().Add(11 * time.Minute)
				if c.otherVoter > 0 {
					voters.a = []protocol.RemoteWriteEndpoint{{ID: endpoints[0].id, LoadedAt: reloadAt.Add(-c.otherVoter)}}
				}
				to := &sink{got: map[string]int{}, metadata: map[string]string{}}
				s := newSolo(t, loadConfig(t, c.before), func(o *ShipperOptions) {
					o.Cluster.Roster, o.Transport = voters, transportTo(to)
				})
				time.Sleep(time.Minute)
				s.resign()
				s.add("m", 1000, 1)
				time.Sleep(8 * time.Minute)
				s.add("m", 2000, 1)
				time.Sleep(2*time.Minute - 2*time.Second)
				apply, err := s.PrepareConfig(next)
				require.NoError(t, err)
				time.Sleep(time.Second)
				s.add("m", 3000, 1)
				time.Sleep(time.Second)
				require.NoError(t, apply(next))
				require.NoError(t, s.ApplyConfig(next), "another reload must not move the start")
				s.lead()
				time.Sleep(time.Minute)
				require.Len(t, to.seen(), c.want)
			})
		})
	}
}

func TestEndpointGetsFirstSamplesOfNewCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to := &sink{got: map[string]int{}, metadata: map[string]string{}}
		s := newSolo(t, loadConfig(t, "{}"), func(o *ShipperOptions) { o.Transport = transportTo(to) })
		s.resign()
		require.NoError(t, s.ApplyConfig(loadConfig(t, "remote_write: [{url: 'http://sink.invalid'}]")))
		time.Sleep(time.Second)
		first := s.add("m", 1000, 1)
		s.lead()
		to.await(t, first)
	})
}

func transportTo(h http.Handler) http.RoundTripper {
	return roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		return w.Result(), nil
	})
}
