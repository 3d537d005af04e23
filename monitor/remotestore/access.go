// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/klauspost/compress/snappy"
	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"

	"github.com/deucaliondb/deucalion/internal/health"
)

// Only the leader sends, so a leader that cannot use an endpoint must hand over to a node that can.
// While the leader's requests fail, every node probes its endpoints with an empty request. Probes
// are compared only with probes, because an endpoint may treat an empty request differently from a
// real one, and all nodes must agree about a fault that they share.

const (
	probeInterval = 5 * time.Second
	probeTimeout  = 5 * time.Second
	// A real request that takes longer than slowRequest starts the probes, because remote_timeout
	// may be much longer.
	slowRequest = 3 * time.Second
	// doubtPeriod is how long the probes continue after a failed request.
	doubtPeriod = 30 * time.Second
)

// probeResult is the outcome of a probe, or empty if there is no recent one. The values are part of
// the wire format.
type probeResult string

const (
	probePassed   probeResult = "passed"
	probeRejected probeResult = "rejected" // A status that Prometheus does not retry, such as 401.
	probeFailed   probeResult = "failed"   // No response, or a status that Prometheus retries.
)

// probeOutcome is a probeResult with the HTTP status of a failure, or 0 if there was no response.
// It omits the error text, which may quote credentials.
type probeOutcome struct {
	result probeResult
	status int
}

func (r probeResult) bad() bool { return r == probeRejected || r == probeFailed }

// probe sends a request without samples.
func (r *endpoint) probe(ctx context.Context) probeOutcome {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var empty []byte
	if r.config.ProtobufMessage == remoteapi.WriteV2MessageType {
		empty, _ = (&writev2.Request{Symbols: []string{""}}).Marshal() // Cannot fail.
	}
	_, err := r.client.Load().Store(ctx, snappy.Encode(nil, empty), 0)
	switch {
	case senderAccepted(err):
		return probeOutcome{result: probePassed}
	case isRecoverable(err):
		return probeOutcome{probeFailed, statusOf(err)}
	}
	return probeOutcome{probeRejected, statusOf(err)}
}

// senderAccepted reports whether a request succeeded, or failed in a way that does not depend on
// the node that sent it.
func senderAccepted(err error) bool {
	switch status := statusOf(err); status {
	case http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity, http.StatusTooManyRequests:
		return true
	default:
		return err == nil || rejectsSamples(status)
	}
}

// accessState holds the evidence about this node's access to its endpoints, by endpoint ID. The
// zero value is ready to use. Safe for concurrent use.
type accessState struct {
	mu       sync.Mutex
	failedAt map[string]time.Time // When a real request last failed or was slow.
	probes   map[string]probeOutcome
}

func (a *accessState) requestFailed(id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.failedAt == nil {
		a.failedAt = map[string]time.Time{}
	}
	a.failedAt[id] = time.Now()
}

// requestSucceeded discards a failed probe, so that a leader that gets its samples through to an
// unreliable endpoint stays in office.
func (a *accessState) requestSucceeded(id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.probes[id].result.bad() {
		delete(a.probes, id)
	}
}

// get returns the latest probe of an endpoint, and whether a real request has failed recently.
func (a *accessState) get(id string) (_ probeOutcome, failed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	at, failed := a.failedAt[id]
	if failed && time.Since(at) >= doubtPeriod {
		delete(a.failedAt, id)
		failed = false
	}
	return a.probes[id], failed
}

func (a *accessState) setProbes(probes map[string]probeOutcome) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.probes = probes
}

// probeWhileInDoubt probes all endpoints while any voter asks for it. One endpoint is not enough,
// because a successor must not trade one endpoint for another. It returns when ctx is done.
func (s *Shipper) probeWhileInDoubt(ctx context.Context) {
	var last time.Time
	for ; ctx.Err() == nil; sleepUntilPoll(ctx) {
		others := s.otherVoters()
		inDoubt := func(e endpointInfo) bool { return e.InDoubt }
		switch {
		case len(others) == 0, !others.any(inDoubt) && !slices.ContainsFunc(s.report(), inDoubt):
			s.access.setProbes(nil)
		case time.Since(last) >= probeInterval:
			last = time.Now()
			s.probeAll(ctx)
		}
	}
}

func (s *Shipper) probeAll(ctx context.Context) {
	endpoints := s.activeEndpoints()
	outcomes := make([]probeOutcome, len(endpoints))
	var wg sync.WaitGroup
	for i, e := range endpoints {
		wg.Go(func() { outcomes[i] = e.probe(ctx) })
	}
	wg.Wait()
	probes := map[string]probeOutcome{}
	for i, e := range endpoints {
		probes[e.id] = outcomes[i]
	}
	s.access.setProbes(probes)
}

// checkAccess is the health check for health.CannotRemoteWrite. It ignores endpoints that no voter
// can use, so that an outage of one endpoint does not prevent a handover for the sake of another.
// A healthy node can use all the other endpoints, so it has no reason to hand over again.
func (s *Shipper) checkAccess() health.Result {
	own, others := s.activeEndpoints(), s.otherVoters()
	result, probed := health.OK(), false
	for _, e := range own {
		probe, _ := s.access.get(e.id)
		probed = probed || probe.result != ""
		switch {
		case probe.result == probePassed, !others.passed(e.id):
		case probe.result.bad():
			return health.Degradedf("other nodes can send to the remote-write endpoint %s, but this node gets %s", e.name, probe.advice())
		default:
			result = health.Result{}
		}
	}
	lacksNeededEndpoint := others.any(func(theirs endpointInfo) bool {
		return theirs.Probe.bad() && others.passed(theirs.ID) &&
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
	return fmt.Sprintf("HTTP status %d; check its credentials and the URL", p.status)
}
