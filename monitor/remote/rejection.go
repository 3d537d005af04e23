// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"fmt"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// This file has the rules by which a sender decides whether to keep a rejected request. It sends a
// probe after the rejection, and compares the result with the probes of the other voters:
//
//   - If its own probe succeeds, the content was rejected, and the request is dropped.
//   - If the probes of all voters are rejected, no node could send the request, and it is dropped.
//   - If only another voter's probe succeeds, the request is kept for the next leader.
//   - If the only voter that might succeed is down, the request is kept for dropGrace, unless the
//     probes of that voter got the same status before it went down.
//
// Status 429 causes no probe. Without retry_on_http_429, the request is dropped, as in Prometheus.

// verdict is the decision about one rejection.
type verdict int

const (
	noVerdict    verdict = iota // The request was not rejected, or was interrupted.
	nodeAccepted                // The endpoint accepts this node's probe.
	keepRequest                 // Another node or connection may be able to deliver the request.
	dropRequest                 // No other node can deliver the request.
)

// faultMayHaveEnded reports whether a request that was rejected with status deserves another try
// after a successful probe. previous is the verdict on the try before, if any.
func faultMayHaveEnded(previous verdict, status int) bool {
	if previous == noVerdict {
		return !mayConcernContent(status) // Invalid samples are common, so send them only once.
	}
	return previous == keepRequest
}

// probedRejections remembers the probes that have followed recent rejections of content. An endpoint
// that rejects a few series in every request would otherwise get twice the requests, at half the
// throughput. A probe holds only for the same error message, because it may predate the expiry of a
// certificate. The zero value is ready to use. Safe for concurrent use.
type probedRejections struct {
	mu       sync.Mutex
	since    time.Time // All probes expire doubtPeriod after this.
	byReason map[string]probeOutcome
}

// reasonOf returns the status and the start of the message, because the rest usually names a series.
func reasonOf(rejection error) string {
	return fmt.Sprintf("%d %.24s", statusOf(rejection), bodyOf(rejection))
}

func (p *probedRejections) get(rejection error) (_ probeOutcome, found bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.since) >= doubtPeriod {
		p.since, p.byReason = time.Now(), map[string]probeOutcome{}
	}
	probe, found := p.byReason[reasonOf(rejection)]
	return probe, found
}

// add must follow a call of get.
func (p *probedRejections) add(rejection error, probe probeOutcome) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if probe.result == protocol.ProbePassed && mayConcernContent(statusOf(rejection)) && bodyOf(rejection) != "" {
		p.byReason[reasonOf(rejection)] = probe
	}
}

// prospect is the chance that a voter can deliver a rejected request. Higher is better.
type prospect int

const (
	cannotDeliver prospect = iota
	accessUnknown
	mayDeliver
)

// prospectOf returns the prospect of a voter whose probe is theirs, for a request that was rejected
// with status on a node whose probe is own.
func prospectOf(theirs, own probeOutcome, status int) prospect {
	switch {
	case theirs.result == protocol.ProbeRejected:
		return cannotDeliver
	case !mayConcernContent(status), theirs.result == "", theirs.betterThan(own):
		return mayDeliver
	// The request may just be invalid, so keeping it takes a sign that the voter is better off.
	case theirs == own, theirs.ambiguous():
		return cannotDeliver
	case own.ambiguous() && theirs.status != 0:
		return mayDeliver // The voter gets past a gateway whose backend is down.
	}
	return accessUnknown
}

// bestProspect returns the highest prospectOf the voters for the endpoint with the given ID.
func (v voterEndpoints) bestProspect(id string, status int, own probeOutcome) prospect {
	best := cannotDeliver
	if v.anyUnknown() {
		best = accessUnknown
	}
	for _, infos := range v {
		for _, e := range infos {
			if e.ID == id {
				best = max(best, prospectOf(outcomeOf(e), own, status))
			}
		}
	}
	return best
}
