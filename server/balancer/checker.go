// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package balancer

import (
	"slices"
	"strings"
	"time"
)

const (
	// usualFailures is the number of failed checks after which HAProxy and the kubelet give up on a
	// server by default. AWS needs two, and Caddy and Traefik one.
	usualFailures = 3
	// certainFailures is enough even if eight backends or machines check from one address.
	certainFailures = 8 * usualFailures
	// noticeMargin covers a late check or request, and the time until a result takes effect.
	noticeMargin = 3 * time.Second

	// maxCheckGap is the longest time between two checks of a load balancer, with room for jitter.
	maxCheckGap   = 35 * time.Second
	keptCheckGaps = 32
	// trafficMemory is the minimum time for which a gap between two requests is remembered.
	trafficMemory = 5 * time.Minute

	// shippedAgent is the User-Agent of the checks in the shipped files for HAProxy.
	shippedAgent = "deucalion-haproxy"
	kubeletAgent = "kube-probe/"
)

// The reasons to wait for a load balancer.
const (
	reasonFewChecks    = "it may need more failed readiness checks"
	reasonRequests     = "its requests still arrive"
	reasonRareRequests = "its requests are too rare to tell whether they have ended"
)

// checker is a client that checks the readiness of this node, and may be a load balancer.
type checker struct {
	agent     string
	lastCheck time.Time
	checkGaps []time.Duration // The times between its latest checks.
	hasPassed bool
	failures  int       // Since the last check that has passed.
	failedAt  time.Time // When failures reached usualFailures.

	// The requests from its address, with and without the header of a proxy.
	forwarded, unmarked traffic
}

func newChecker(agent string, now time.Time) *checker {
	return &checker{agent: agent, forwarded: traffic{since: now}, unmarked: traffic{since: now}}
}

func (c *checker) observeCheck(now time.Time, passed bool) {
	if !c.lastCheck.IsZero() {
		kept := min(len(c.checkGaps), keptCheckGaps-1)
		c.checkGaps = slices.Insert(c.checkGaps[:kept], 0, now.Sub(c.lastCheck))
	}
	c.lastCheck = now
	if passed {
		c.hasPassed = true
		c.failures = 0
		return
	}
	c.failures++
	if c.failures == usualFailures {
		c.failedAt = now
	}
}

// observeRequest records a request from the checker's address.
func (c *checker) observeRequest(now time.Time, agent string, forwarded bool) {
	// A load balancer passes on the User-Agent of its clients, whereas a client that checks the node
	// for itself keeps its own.
	isOwnRequest := agent != "" && agent == c.agent
	switch {
	case forwarded:
		c.forwarded.observe(now)
	case !isOwnRequest:
		c.unmarked.observe(now)
	}
}

// reasonToWait returns why the checker may still direct requests to a node whose shutdown began at
// stoppedAt, or "" if it does not. all has the requests from all addresses.
func (c *checker) reasonToWait(now, stoppedAt time.Time, all traffic) string {
	if !c.hasPassed || c.hasLeft(now) {
		return ""
	}
	isChecking := c.checksRegularly(now)
	// The usual failures suffice for the shipped HAProxy, and for the Services behind a kubelet.
	isKnown := c.agent == shippedAgent || strings.HasPrefix(c.agent, kubeletAgent)
	mayNotHaveNoticed := isChecking && !isKnown && c.failures < certainFailures

	// Requests are attributed as narrowly as possible, because direct clients never stop sending.
	var requests traffic
	switch {
	case c.forwarded.exists():
		requests = c.forwarded
	case c.unmarked.exists() && isChecking && !isKnown: // A TCP balancer, or a proxy without the header.
		requests = c.unmarked
	case mayNotHaveNoticed: // It may keep the addresses of its clients, or check from a separate one.
		requests = all
	}

	hasFailedEnough := c.failures >= usualFailures && now.Sub(c.failedAt) >= noticeMargin
	switch {
	case requests.continues(now, stoppedAt):
		return reasonRequests
	case isChecking && !hasFailedEnough:
		return reasonFewChecks
	case mayNotHaveNoticed && requests.mayBePausing(now):
		return reasonRareRequests
	}
	return ""
}

func (c *checker) hasLeft(now time.Time) bool { return now.Sub(c.lastCheck) > maxCheckGap }

// checksRegularly reports whether another check is to be expected. That is so while the silence is
// about as long as a gap that has occurred twice. A script that polls now and then has no such gap.
func (c *checker) checksRegularly(now time.Time) bool {
	silence := now.Sub(c.lastCheck)
	for i, gap := range c.checkGaps {
		jitter := 500*time.Millisecond + gap/20
		isSimilar := func(other time.Duration) bool { return (other - gap).Abs() <= jitter }
		if silence < 2*gap+noticeMargin && slices.ContainsFunc(c.checkGaps[i+1:], isSimilar) {
			return true
		}
	}
	return false
}

// traffic describes when a series of requests has arrived.
type traffic struct {
	last time.Time // The latest request, or zero.
	// longestGap is the longest time without a request from since on, and earlierGap that of the
	// period before. A period ends after trafficMemory.
	since                  time.Time
	longestGap, earlierGap time.Duration
}

func (t *traffic) observe(now time.Time) {
	gap := now.Sub(t.since)
	if t.exists() {
		gap = now.Sub(t.last)
	}
	if now.Sub(t.since) > trafficMemory {
		*t = traffic{since: now, earlierGap: t.longestGap}
	}
	t.longestGap = max(t.longestGap, min(gap, trafficMemory))
	t.last = now
}

func (t *traffic) exists() bool { return !t.last.IsZero() }

// continues reports whether the latest request is too recent to be the last one. A busy backend may
// notice the shutdown one check before a quiet one, so the silence must also last half as long as
// the requests went on after stoppedAt.
func (t *traffic) continues(now, stoppedAt time.Time) bool {
	wentOnFor := t.last.Sub(stoppedAt)
	return t.exists() && now.Sub(t.last) < max(noticeMargin, wentOnFor/2)
}

// mayBePausing reports whether the silence is not much longer than earlier gaps.
func (t *traffic) mayBePausing(now time.Time) bool {
	return t.exists() && now.Sub(t.last) < 2*max(t.longestGap, t.earlierGap)
}
