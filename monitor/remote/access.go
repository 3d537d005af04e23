// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/klauspost/compress/snappy"
	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// Only the leader sends, so a leader that cannot use an endpoint must hand over to a node that can.
// While the leader's requests fail, every node probes its endpoints with an empty request. Probes
// are compared only with probes, because an endpoint may treat an empty request differently from a
// real one, and all nodes must agree about a fault that they share.
//
// Status 400 is ambiguous even for a probe. nginx sends it for a bad client certificate, but an
// endpoint may also find every empty request invalid. Such a probe therefore ranks below a success
// and above any other failure.

const (
	probeInterval = 5 * time.Second
	probeTimeout  = 5 * time.Second
	// A real request that takes longer than slowRequest starts the probes, because remote_timeout
	// may be much longer.
	slowRequest = 3 * time.Second
	// doubtPeriod is how long the probes continue after a failed request.
	doubtPeriod = 30 * time.Second
	// probeLag covers the age of this node's probe, and the time until all voters report newer ones.
	probeLag = 2*probeInterval + probeTimeout
)

// probeOutcome is a protocol.ProbeResult with the HTTP status of a failure, or 0 if there was no
// response. It omits the error text, which may quote credentials.
type probeOutcome struct {
	result protocol.ProbeResult
	status int
}

func isBad(r protocol.ProbeResult) bool {
	return r == protocol.ProbeRejected || r == protocol.ProbeFailed
}

// ambiguous reports whether the endpoint has rejected either the node or the empty request.
func (p probeOutcome) ambiguous() bool { return p.result == protocol.ProbePassed && p.status != 0 }

func (p probeOutcome) succeeded() bool { return p.result == protocol.ProbePassed && p.status == 0 }

// acceptsNode reports whether the probe shows that a rejection with status did not concern the node.
func (p probeOutcome) acceptsNode(status int) bool {
	return p.result == protocol.ProbePassed && p.status != status
}

// betterThan reports whether a node with the outcome p should take over from one with other.
func (p probeOutcome) betterThan(other probeOutcome) bool {
	if other.ambiguous() {
		return p.succeeded()
	}
	return isBad(other.result) && p.result == protocol.ProbePassed
}

// probe sends a request without samples, which may take up to remote_timeout.
func (r *endpoint) probe(ctx context.Context) probeOutcome {
	var empty []byte
	if r.config.ProtobufMessage == remoteapi.WriteV2MessageType {
		empty, _ = (&writev2.Request{Symbols: []string{""}}).Marshal() // Cannot fail.
	}
	_, err := r.client.Load().Store(ctx, snappy.Encode(nil, empty), 0)
	switch {
	case senderAccepted(err):
		return probeOutcome{result: protocol.ProbePassed}
	case mayConcernContent(statusOf(err)):
		return probeOutcome{protocol.ProbePassed, statusOf(err)}
	case isRecoverable(err):
		return probeOutcome{protocol.ProbeFailed, statusOf(err)}
	}
	return probeOutcome{protocol.ProbeRejected, statusOf(err)}
}

// senderAccepted reports whether a request succeeded or was rate limited. A handover is no remedy
// for a rate limit, because the load moves with the leadership.
func senderAccepted(err error) bool {
	return err == nil || statusOf(err) == http.StatusTooManyRequests
}

// mayConcernContent reports whether status usually means that the body of a request is unacceptable.
func mayConcernContent(status int) bool {
	return rejectsSamples(status) || status == http.StatusRequestEntityTooLarge || status == http.StatusUnprocessableEntity
}

// accessState holds the evidence about this node's access to its endpoints, by endpoint ID. The
// zero value is ready to use. Safe for concurrent use.
type accessState struct {
	mu       sync.Mutex
	failedAt map[string]time.Time // When a real request last failed or was slow.
	probes   map[string]probeOutcome
	workedAt map[string]time.Time // When one of those probes last succeeded.
	// allRejected holds the endpoints that gave every voter an ambiguous probe when all last reported.
	allRejected map[string]bool
}

func (a *accessState) requestFailed(id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.failedAt == nil {
		a.failedAt = map[string]time.Time{}
	}
	maps.DeleteFunc(a.failedAt, func(_ string, at time.Time) bool { return time.Since(at) >= doubtPeriod })
	a.failedAt[id] = time.Now()
}

// requestSucceeded discards a failed probe, so that a leader that gets its samples through to an
// unreliable endpoint stays in office.
func (a *accessState) requestSucceeded(id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.probes[id].succeeded() {
		delete(a.probes, id)
	}
}

// get returns the latest probe of an endpoint, and whether a real request has failed recently.
func (a *accessState) get(id string) (_ probeOutcome, failed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.probes[id], time.Since(a.failedAt[id]) < doubtPeriod
}

func (a *accessState) hasProbes() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.probes) > 0
}

func (a *accessState) setProbes(probes map[string]probeOutcome) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.probes = probes
	if a.workedAt == nil {
		a.workedAt = map[string]time.Time{}
	}
	maps.DeleteFunc(a.workedAt, func(_ string, at time.Time) bool { return time.Since(at) >= probeLag })
	for id, probe := range probes {
		if probe.succeeded() {
			a.workedAt[id] = time.Now()
		}
	}
}

// workedRecently reports whether a periodic probe of the endpoint has succeeded within probeLag.
func (a *accessState) workedRecently(id string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return time.Since(a.workedAt[id]) < probeLag
}

// compareProbes updates rejectsAllProbes.
func (a *accessState) compareProbes(own map[string]probeOutcome, others voterEndpoints) {
	a.mu.Lock()
	defer a.mu.Unlock()
	previous := a.allRejected
	a.allRejected = map[string]bool{}
	for id, probe := range own {
		unanimous := others.bestProspect(id, probe.status, probe) == cannotDeliver
		a.allRejected[id] = probe.ambiguous() && (unanimous || previous[id] && others.anyUnknown())
	}
}

// rejectsAllProbes reports whether a voter that is down is known to be no better off than this node.
func (a *accessState) rejectsAllProbes(id string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.allRejected[id]
}

// probeWhileInDoubt probes all endpoints while any voter asks for it. One endpoint is not enough,
// because a successor must not trade one endpoint for another. It returns when ctx is done.
func (s *Shipper) probeWhileInDoubt(ctx context.Context) {
	var last time.Time
	s.poll(ctx, func() {
		hasEndpoints, _ := s.hasEndpoints()
		others := s.otherVoters()
		inDoubt := func(e protocol.RemoteWriteEndpoint) bool { return e.InDoubt }
		switch {
		case !hasEndpoints, len(others) == 0, !others.any(inDoubt) && !slices.ContainsFunc(s.report(), inDoubt):
			s.access.setProbes(nil)
		case time.Since(last) >= probeInterval:
			last = time.Now()
			s.probeAll(ctx)
		}
	})
}

func (s *Shipper) probeAll(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	endpoints := s.activeEndpoints()
	outcomes := make([]probeOutcome, len(endpoints))
	var wg sync.WaitGroup
	voters := append(s.otherVoters(), s.report())
	mayHandOver := voters.any(func(e protocol.RemoteWriteEndpoint) bool { return voters.betterThan(e.ID, outcomeOf(e)) })
	for i, e := range endpoints {
		// The outage of one endpoint must not use up the rate limit of another.
		outcomes[i], _ = s.access.get(e.id)
		inDoubt := voters.any(func(o protocol.RemoteWriteEndpoint) bool { return o.ID == e.id && o.InDoubt })
		if mayHandOver || inDoubt || outcomes[i].result == "" {
			wg.Go(func() { outcomes[i] = e.probe(ctx) })
		}
	}
	wg.Wait()
	probes := map[string]probeOutcome{}
	for i, e := range endpoints {
		probes[e.id] = outcomes[i]
	}
	s.access.setProbes(probes)
	s.access.compareProbes(probes, s.otherVoters())
}

// checkAccess is the health check for health.CannotRemoteWrite. It ignores endpoints that no voter
// can use, so that an outage of one endpoint does not prevent a handover for the sake of another.
// A healthy node can use all the other endpoints, so it has no reason to hand over again.
func (s *Shipper) checkAccess() health.Result {
	if !s.access.hasProbes() {
		return health.Result{}
	}
	own, others := s.activeEndpoints(), s.otherVoters()
	result, probed := health.OK(), false
	for _, e := range own {
		probe, _ := s.access.get(e.id)
		probed = probed || probe.result != ""
		switch {
		case others.betterThan(e.id, probe):
			return health.Degradedf("other nodes can send to the remote-write endpoint %s, but this node gets %s", e.name, probe.advice())
		case probe.result == "" && others.passed(e.id):
			result = health.Result{}
		}
	}
	lacksNeededEndpoint := others.any(func(theirs protocol.RemoteWriteEndpoint) bool {
		return others.betterThan(theirs.ID, outcomeOf(theirs)) &&
			!slices.ContainsFunc(own, func(e *endpoint) bool { return e.id == theirs.ID })
	})
	if !probed || lacksNeededEndpoint {
		return health.Result{}
	}
	return result
}

func (p probeOutcome) advice() string {
	if p.status == 0 {
		return "no response; check its network and credential files"
	}
	return fmt.Sprintf("HTTP status %d; check its credentials, its client certificate and the URL", p.status)
}
