// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"encoding/json"
	"net/http"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/common/promslog"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// Handovers and rollouts in a whole cluster are tested in test/simulation.

// fakeCluster is the view of a node that is called "self". A nil report is an unreachable node.
type fakeCluster struct {
	Roster
	a, b []protocol.RemoteWriteEndpoint
}

func (fakeCluster) ID() string       { return "self" }
func (fakeCluster) Voters() []string { return []string{"self", "a", "b"} }

func (c fakeCluster) Reports() map[string]peers.Report {
	reports := map[string]peers.Report{}
	for id, infos := range map[string][]protocol.RemoteWriteEndpoint{"a": c.a, "b": c.b} {
		if infos != nil {
			b, _ := json.Marshal(infos)
			reports[id] = peers.Report{Told: map[string]json.RawMessage{protocol.RemoteWriteAttr.Name(): b}}
		}
	}
	return reports
}

// follower returns a Shipper with the given remote_write sections that never leads.
func follower(t *testing.T, sections string) *Shipper {
	t.Helper()
	log := testnode.NewSolo(t)
	s := &Shipper{
		metrics:   &shipMetrics{},
		opts:      ShipperOptions{Cluster: loneCluster(log), FSM: log.FSM, Logger: promslog.NewNopLogger()},
		agreement: rollout.NewRegistry("self"), changed: make(chan struct{}),
	}
	s.agreement.Update(rollout.View{Self: "self", Voters: fakeCluster{}.Voters()})
	require.NoError(t, s.ApplyConfig(loadConfig(t, "remote_write: ["+sections+"]")))
	return s
}

type roundTripperFunc func(*http.Request) (*http.Response, error)

func (f roundTripperFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestRejectedRequestIsKeptForOtherVoters(t *testing.T) {
	const forever = time.Hour
	s := follower(t, "{url: 'http://store/'}")
	probed := func(r protocol.ProbeResult) []protocol.RemoteWriteEndpoint {
		return []protocol.RemoteWriteEndpoint{{ID: s.endpoints[0].id, Probe: r}}
	}
	gets := func(r protocol.ProbeResult, status int) []protocol.RemoteWriteEndpoint {
		return []protocol.RemoteWriteEndpoint{{ID: s.endpoints[0].id, Probe: r, ProbeStatus: status}}
	}
	passed, ambiguous := probed(protocol.ProbePassed), gets(protocol.ProbePassed, 400)
	rejected, lacks := probed(protocol.ProbeRejected), []protocol.RemoteWriteEndpoint{}
	for name, tc := range map[string]struct {
		status, probeStatus int
		a, b                []protocol.RemoteWriteEndpoint
		kept                time.Duration
	}{
		"a voter is accepted":         {401, 401, rejected, probed(protocol.ProbePassed), forever},
		"a voter has not probed":      {403, 403, rejected, probed(""), forever},
		"outage behind a gateway":     {404, 404, rejected, probed(protocol.ProbeFailed), forever},
		"a voter is down":             {401, 401, rejected, nil, dropGrace},
		"all are rejected":            {401, 401, rejected, rejected, 0},
		"no voter has the endpoint":   {401, 401, lacks, lacks, 0},
		"invalid samples":             {400, 200, probed(protocol.ProbePassed), nil, 0},
		"request too large":           {413, 200, probed(protocol.ProbePassed), nil, 0},
		"only the content is refused": {403, 200, probed(protocol.ProbePassed), nil, 0},

		"expired certificate":                  {400, 400, ambiguous, passed, forever},
		"expired, a voter has not probed":      {400, 400, ambiguous, probed(""), forever},
		"expired, outage behind the gateway":   {400, 400, ambiguous, gets(protocol.ProbeFailed, 502), forever},
		"expired, the own probe fails":         {400, 503, passed, passed, forever},
		"expired, a voter is down":             {400, 400, ambiguous, nil, dropGrace},
		"expired, a voter gets no response":    {400, 400, ambiguous, probed(protocol.ProbeFailed), dropGrace},
		"all certificates have expired":        {400, 400, ambiguous, ambiguous, 0},
		"409 for this node":                    {409, 409, passed, passed, forever},
		"413 for this node":                    {413, 413, passed, passed, forever},
		"422 for this node":                    {422, 422, passed, passed, forever},
		"rate limit":                           {429, 429, passed, passed, 0},
		"wrong password, probes are invalid":   {401, 401, ambiguous, ambiguous, forever},
		"too large, probes are invalid":        {413, 400, ambiguous, nil, 0},
		"invalid samples, probes are blocked":  {400, 403, rejected, rejected, 0},
		"invalid samples, probes cause errors": {400, 500, gets(protocol.ProbeFailed, 500), gets(protocol.ProbeFailed, 500), 0},
	} {
		t.Run(name, func(t *testing.T) {
			s.opts.Cluster.Roster = fakeCluster{a: tc.a, b: tc.b}
			s.endpoints[0].client.Load().Client = &http.Client{Transport: roundTripperFunc(func(r *http.Request) (*http.Response, error) {
				status := tc.status
				if r.ContentLength <= 1 {
					status = tc.probeStatus
				}
				return &http.Response{StatusCode: status, Status: strconv.Itoa(status), Body: http.NoBody}, nil
			})}
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), forever)
				defer cancel()
				start := time.Now()
				_, err := (&sender{shipper: s, endpoint: s.endpoints[0]}).Store(ctx, []byte("samples"), 0)
				require.InDelta(t, tc.kept, time.Since(start), float64(maxRejectionDelay))
				require.Equal(t, tc.kept != forever, statusOf(err) == tc.status, "dropped: %v", err)
			})
		})
	}
}

func TestEndpointsAreNotConfusedAcrossTenants(t *testing.T) {
	const x, y = "{url: 'http://store/', headers: {X-Scope-OrgID: x}}", "{url: 'http://store/', headers: {X-Scope-OrgID: y}}"
	both, swapped, one := follower(t, x+","+y).endpoints, follower(t, y+","+x).endpoints, follower(t, y).endpoints
	require.NotEqual(t, both[0].id, both[1].id)
	require.Equal(t, both[0].id, swapped[1].id)
	require.NotEqual(t, both[0].id, one[0].id)
}

func TestDifferencesFromOtherVoters(t *testing.T) {
	const store, drops = "{url: 'http://store/'}", "{url: 'http://store/', write_relabel_configs: [{action: drop}]}"
	has, lacks := follower(t, store).report(), follower(t, "").report()
	agreed := hashesOf(follower(t, store).endpoints)
	positions := map[string]uint64{follower(t, store).endpoints[0].key: 1}
	for name, tc := range map[string]struct {
		own     string
		a, b    []protocol.RemoteWriteEndpoint
		agreed  rollout.Hashes
		forgets bool
		health  health.State
	}{
		"the majority has it":     {"", has, has, agreed, false, health.Degraded},
		"a voter is unreachable":  {"", has, nil, nil, false, health.Healthy},
		"the majority removed it": {"", has, lacks, nil, true, health.Healthy},
		"wrong URL":               {"{url: 'http://moved/'}", has, has, agreed, false, health.Degraded},
		"other relabeling":        {drops, has, has, agreed, false, health.Degraded},
	} {
		t.Run(name, func(t *testing.T) {
			s := follower(t, tc.own)
			s.opts.Cluster.Roster = fakeCluster{a: tc.a, b: tc.b}
			s.agreement.Update(rollout.View{Self: "self", Voters: fakeCluster{}.Voters(), Agreed: rollout.Config{rollout.WriteRelabeling: tc.agreed}})
			require.Equal(t, tc.health, s.checkAgreement().State)
			synctest.Test(t, func(t *testing.T) {
				term := &shipTerm{Shipper: s, orphans: map[string]time.Time{}}
				require.Empty(t, term.expiredPositions(positions))
				time.Sleep(orphanRetention)
				require.Equal(t, tc.forgets, len(term.expiredPositions(positions)) == 1)
			})
		})
	}
}

func TestPositionSurvivesSecretInURL(t *testing.T) {
	s, peer := follower(t, "{url: 'http://store/?key=1'}"), follower(t, "{url: 'http://store/?key=2'}")
	s.opts.Cluster.Roster = fakeCluster{a: peer.report()}
	s.proposePositions(t.Context(), entry.Shipped{Positions: map[string]uint64{peer.endpoints[0].key: 7, "name:other": 9}})
	index, known := s.resumeIndex(s.endpoints[0])
	require.True(t, known)
	require.EqualValues(t, 7, index)
}

func TestNewNodesKeepThePositionOfAnInheritedEndpoint(t *testing.T) {
	first, s := follower(t, "{url: 'http://store/'}"), follower(t, "")
	s.opts.Cluster.Roster = fakeCluster{a: first.report(), b: s.report()}
	own, _ := s.agreement.Own()
	view := rollout.View{
		Self: "self", Voters: []string{"self", "a", "b"}, Members: map[string]rollout.Member{"b": {Report: own, Current: true}},
		Agreed: rollout.Config{rollout.WriteRelabeling: hashesOf(first.endpoints)},
	}
	positions := map[string]uint64{first.endpoints[0].key: 1}
	for wantExpired, record := range []rollout.InheritedRecord{{Directories: map[string]string{"a": "1"}}, {}} {
		view.Inheritance = rollout.InheritedRecords{string(rollout.WriteRelabeling): record}
		s.agreement.Update(view)
		synctest.Test(t, func(t *testing.T) {
			term := &shipTerm{Shipper: s, orphans: map[string]time.Time{}}
			require.Empty(t, term.expiredPositions(positions))
			time.Sleep(orphanRetention)
			require.Len(t, term.expiredPositions(positions), wantExpired)
		})
	}
}
