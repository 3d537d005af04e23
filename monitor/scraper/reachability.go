// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster/suspects"
)

// After a failed scrape, the peers and the owner take turns to probe the target. The owner declines
// the target if its own probes fail while a peer's succeed, and takes it back when its own succeed.
// Failed scrapes alone move nothing, because the target may be down or the owner overloaded.

const (
	// minProbeFailures is the number of consecutive failed probes that move a target. One suffices
	// if it took longer than slowProbe, because repeating a timeout prolongs the gap.
	minProbeFailures = 3
	slowProbe        = 3 * time.Second
	// A target that has recovered flappingRecoveries times needs flappingProbeFailures instead.
	flappingRecoveries    = 3
	flappingProbeFailures = 8
	// massFailure is the number of declined targets from which the owner skips its own probes. It is
	// then known to be faulty, and cannot confirm thousands of failures quickly.
	massFailure = 16

	minProbeBackoff = 10 * time.Second
	maxProbeBackoff = 2 * time.Minute
)

// mayDependOnNode reports whether another node might not get the same scrape error. That is true of
// DNS, network, TLS, proxy and authentication errors, but not of parse errors and limits. Errors
// that protect this node do not count, because a move would only expose the next node.
func mayDependOnNode(err error) bool {
	if err == nil || errors.Is(err, errTargetLimit) || errors.Is(err, errLowMemory) ||
		errors.Is(err, suspects.ErrQuarantined) || errors.Is(err, context.Canceled) {
		return false
	}
	var network net.Error // Includes every error of http.Client.Do, and timeouts.
	if errors.As(err, &network) || errors.Is(err, io.ErrUnexpectedEOF) {
		return true
	}
	// Prometheus and net/http have no exported types for these errors.
	text := err.Error()
	return strings.HasPrefix(text, "server returned HTTP status") || strings.Contains(text, "Content-Type") ||
		strings.HasPrefix(text, "stream error") || strings.HasPrefix(text, "http2:")
}

// failingTarget is a target that this node has recently failed to reach. Its methods do no I/O.
type failingTarget struct {
	err         error     // Of the latest failed scrape.
	lastFailing time.Time // When the target was last failing or declined.
	peerReached time.Time // When a peer last reached the target.
	declined    bool

	due     time.Time // When the next probe starts. Earlier probes do not count.
	ownTurn bool      // Whether this node sends that probe, or its peers.
	backoff time.Duration

	failures   int // The consecutive failed probes of this node.
	recoveries int // The successful probes of this node, each of which followed a failure.
}

func (t *failingTarget) flapping() bool { return t.recoveries >= flappingRecoveries }

// recordScrape takes the error of the latest scrape, which is nil if the target has recovered or
// left this node. It reports whether a probe is due.
func (t *failingTarget) recordScrape(err error, now time.Time) bool {
	if err == nil && !t.declined {
		t.ownTurn, t.failures = false, 0
		if !t.flapping() || now.After(t.due) {
			t.due, t.backoff = now, 0 // The next failure is a new outage.
		}
		return false
	}
	t.err, t.lastFailing = cmp.Or(err, t.err), now
	return !now.Before(t.due)
}

// recordPeerProbes takes the result of the peers' turn.
func (t *failingTarget) recordPeerProbes(reached bool, now time.Time) {
	if reached {
		t.peerReached = now
	}
	// A target that has since gone down must not make this node look degraded permanently.
	if now.Sub(t.peerReached) > probeMemory {
		t.declined = false
	}
	if reached || t.declined {
		t.ownTurn, t.due = true, now
	} else {
		t.backOff(now)
	}
}

// recordOwnProbe takes the result of this node's turn.
func (t *failingTarget) recordOwnProbe(failed bool, now time.Time) {
	switch {
	case !failed:
		t.recoveries++
		if t.declined {
			t.declined, t.backoff = false, 0
		}
		t.backOff(now)
	case t.declined:
		t.backOff(now)
	default:
		t.failures++
		confirmed := t.failures >= minProbeFailures || now.Sub(t.due) > slowProbe
		if t.flapping() {
			confirmed = t.failures >= flappingProbeFailures
		}
		if confirmed {
			t.decline(now)
		} else {
			t.ownTurn, t.due = false, now
		}
	}
}

func (t *failingTarget) decline(now time.Time) {
	t.declined, t.peerReached, t.backoff = true, now, 0
	t.backOff(now)
}

// backOff schedules the next probe. For a declined target, the peers skip their turn while their
// last success is recent.
func (t *failingTarget) backOff(now time.Time) {
	t.backoff = min(max(2*t.backoff, minProbeBackoff), maxProbeBackoff)
	t.due, t.failures = now.Add(t.backoff), 0
	t.ownTurn = t.declined && now.Sub(t.peerReached) < probeMemory/2
}
