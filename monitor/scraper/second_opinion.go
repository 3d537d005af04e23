// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster/suspects"
)

// This file decides which targets a node declines because only other nodes can scrape them.
//
// When a scrape fails, the owner starts a round, in which it asks its peers to probe the target. If
// a peer reaches it, the nodes disagree. After several disagreements, each following a new failure
// of the owner, the owner declines the target. It then probes the target itself, and takes it back
// only when these probes succeed. If no peer reaches the target, it is down, and the next round
// waits for a backoff.

const (
	// requiredDisagreements is the number of consecutive disagreements that move a target. A single
	// one is normal when a target restarts between the scrape and the probe.
	requiredDisagreements = 3
	// slowFailure is the duration of a failed scrape above which one disagreement less suffices,
	// because repeating a timeout prolongs the gap.
	slowFailure = 3 * time.Second
	// maxFlakes limits the additional disagreements that a target needs if it fails intermittently.
	maxFlakes = 4
	// massFailure is the number of declined targets from which one disagreement suffices. The node
	// is then known to be faulty, and the probe budget cannot confirm thousands of failures quickly.
	massFailure = 16
	// requiredRecoveries is the number of consecutive successful probes that move a target back.
	requiredRecoveries = 2
	recoveryInterval   = 5 * time.Second

	minProbeBackoff = 10 * time.Second
	maxProbeBackoff = 2 * time.Minute
	// roundTimeout is how long a round waits for peers that are slow or have no probe budget.
	roundTimeout = 5 * time.Minute

	// maxHold limits how long a declined target stays away before the first probe. The hold doubles
	// with every move, in case the probes of a node succeed while its scrapes fail.
	maxHold = 30 * time.Minute
	// reviewInterval is how often a node checks that a peer still reaches a declined target.
	// Otherwise a target that has since gone down would make the node look degraded permanently.
	reviewInterval = 10 * time.Minute
	// forgetAfter is how long the backoff and the hold of a target outlast its last failure.
	forgetAfter = time.Hour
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

// failedScrape is the latest scrape of a target, which failed in a way that may depend on the node.
type failedScrape struct {
	start    time.Time
	duration time.Duration
	err      error
}

// dispute is the state of a target that this node has failed to scrape.
type dispute struct {
	touched time.Time // When the target was last failing or declined.
	err     error     // Of the latest failed scrape. Nil if only a probe has failed.

	roundStart    time.Time       // Zero if no round is running.
	answered      map[string]bool // The peers that could not reach the target in this round.
	roundEnd      time.Time       // When the last round ended.
	nextRound     time.Time
	backoff       time.Duration
	disagreements int
	slow          bool // Whether the latest failed scrape exceeded slowFailure.
	flakes        int  // How often the target has recovered on this node after a disagreement.

	declined      bool
	hold          time.Duration
	nextProbe     time.Time // When this node next probes the declined target.
	probeBackoff  time.Duration
	recoveries    int
	failedReviews int
}

// secondOpinions holds the disputes of this node. It does no I/O. Not safe for concurrent use.
type secondOpinions struct {
	probe    func(probeRequest) verdict // Probes a target from this node, without blocking.
	disputes map[uint64]*dispute
}

func doubled(d, limit time.Duration) time.Duration { return min(max(2*d, minProbeBackoff), limit) }

// advance takes the targets whose latest scrapes have failed. It starts and ends rounds, and takes
// back the declined targets that this node can scrape again. peers are the nodes that can be asked.
func (o *secondOpinions) advance(failing map[uint64]failedScrape, peers []string, now time.Time) {
	for key := range failing {
		if o.disputes[key] == nil {
			o.disputes[key] = &dispute{}
		}
	}
	faulty := len(o.declined()) >= massFailure
	for key, d := range o.disputes {
		failure, isFailing := failing[key]
		if isFailing {
			d.err = failure.err
		}
		if d.inRound() && (d.allAnswered(peers) || now.Sub(d.roundStart) > roundTimeout) {
			d.agree(now)
		}
		var wantsRound bool
		switch {
		case d.declined:
			d.touched, wantsRound = now, true
			o.recover(key, d, now)
		case isFailing && faulty && d.disagreements > d.flakes:
			d.decline(now)
		case isFailing:
			d.touched, d.slow = now, failure.duration > slowFailure
			wantsRound = !d.inRound() && o.failedAgain(key, d, failure, now)
		case d.inRound() || d.disagreements > 0:
			// The target has recovered or left this node.
			d.flakes = min(d.flakes+min(d.disagreements, 1), maxFlakes)
			d.agree(now)
		case now.Sub(d.touched) > forgetAfter:
			delete(o.disputes, key)
		case now.Sub(d.touched) > maxProbeBackoff:
			d.backoff = 0 // The next failure is a new outage.
		}
		if wantsRound && !d.inRound() && len(peers) > 0 && !now.Before(d.nextRound) {
			d.roundStart, d.answered = now, map[string]bool{}
		}
	}
}

// failedAgain reports whether this node has failed to reach a target since the last round. After a
// disagreement it probes the target, because the next scrape may be far off.
func (o *secondOpinions) failedAgain(key uint64, d *dispute, latest failedScrape, now time.Time) bool {
	return latest.start.After(d.roundEnd) ||
		d.disagreements > 0 && o.probe(probeRequest{key, now.Sub(d.roundEnd)}) == verdictFailed
}

// recover probes a declined target when that is due, and takes it back after enough successes.
func (o *secondOpinions) recover(key uint64, d *dispute, now time.Time) {
	if now.Before(d.nextProbe) {
		return
	}
	switch o.probe(probeRequest{key, now.Sub(d.nextProbe)}) {
	case verdictPending:
	case verdictUndiscovered:
		d.accept(now)
	case verdictFailed:
		d.recoveries, d.probeBackoff = 0, doubled(d.probeBackoff, maxProbeBackoff)
		d.nextProbe = now.Add(d.probeBackoff)
	case verdictReachable:
		d.nextProbe = now.Add(recoveryInterval)
		if d.recoveries++; d.recoveries >= requiredRecoveries {
			d.accept(now)
		}
	}
}

// requests returns the probes that are outstanding at a peer, at most maxProbeBatch. The random map
// order gives every target its turn.
func (o *secondOpinions) requests(peer string, now time.Time) []probeRequest {
	var out []probeRequest
	for key, d := range o.disputes {
		if d.inRound() && !d.answered[peer] && len(out) < maxProbeBatch {
			out = append(out, probeRequest{key, now.Sub(d.roundStart)})
		}
	}
	return out
}

// record takes a peer's verdict on a target.
func (o *secondOpinions) record(peer string, key uint64, v verdict, now time.Time) {
	d := o.disputes[key]
	switch {
	case d == nil || !d.inRound() || v == verdictPending:
	case v == verdictReachable:
		d.disagree(now)
	default:
		d.answered[peer] = true
	}
}

// decline declines a target without a round of its own.
func (o *secondOpinions) decline(key uint64, now time.Time) {
	if o.disputes[key] == nil {
		o.disputes[key] = &dispute{}
	}
	if d := o.disputes[key]; !d.declined {
		d.decline(now)
	}
}

// declined returns the keys of the declined targets.
func (o *secondOpinions) declined() map[uint64]bool {
	out := map[uint64]bool{}
	for key, d := range o.disputes {
		if d.declined {
			out[key] = true
		}
	}
	return out
}

func (d *dispute) inRound() bool { return !d.roundStart.IsZero() }

func (d *dispute) allAnswered(peers []string) bool {
	for _, peer := range peers {
		if !d.answered[peer] {
			return false
		}
	}
	return true
}

// endRound ends the running round, if any, and lets the next one start after wait.
func (d *dispute) endRound(now time.Time, wait time.Duration) {
	d.roundStart, d.answered, d.roundEnd, d.nextRound = time.Time{}, nil, now, now.Add(wait)
}

// agree records that no peer does better than this node.
func (d *dispute) agree(now time.Time) {
	if !d.declined {
		d.disagreements, d.backoff = 0, doubled(d.backoff, maxProbeBackoff)
		d.endRound(now, d.backoff)
		return
	}
	// The first failed review may have coincided with a restart of the target.
	d.endRound(now, reviewInterval)
	if d.failedReviews++; d.failedReviews > 1 {
		d.accept(now)
	}
}

// disagree records that a peer has reached the target.
func (d *dispute) disagree(now time.Time) {
	if d.declined {
		d.failedReviews = 0
		d.endRound(now, reviewInterval)
		return
	}
	d.endRound(now, 0)
	required := requiredDisagreements + d.flakes
	if d.slow {
		required--
	}
	if d.disagreements++; d.disagreements >= required {
		d.decline(now)
	}
}

func (d *dispute) decline(now time.Time) {
	hold := doubled(d.hold, maxHold)
	*d = dispute{touched: now, err: d.err, declined: true, flakes: d.flakes, hold: hold, nextProbe: now.Add(hold)}
	d.endRound(now, reviewInterval)
}

// accept takes a declined target back.
func (d *dispute) accept(now time.Time) {
	*d = dispute{touched: now, flakes: d.flakes, hold: d.hold}
	d.endRound(now, 0)
}
