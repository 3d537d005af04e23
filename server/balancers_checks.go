// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

// The code in balancers*.go keeps a stopping node serving until the load balancers have noticed
// that it is not ready.
//
// No fixed delay suits them all. By default, HAProxy gives up on a server after three failed checks,
// 2 s apart. Traefik and Caddy need one failure and AWS needs two, but they check every 30 s. So the
// node measures the interval of each client that checks its readiness.

import (
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// minBalancerWait applies after any recent check, because the interval is known only from the
	// third one on. It also gives Kubernetes the time to remove a deleted pod from its Services.
	minBalancerWait = 5 * time.Second
	// maxBalancerWait bounds the wait from the start of the shutdown.
	maxBalancerWait = maxNoticeTime + noticeMargin

	// failedChecks is the number of failures that a load balancer is assumed to need, unless they take
	// longer than maxNoticeTime.
	failedChecks  = 3
	maxNoticeTime = time.Minute
	// noticeMargin covers a late check, and the time until its result takes effect.
	noticeMargin = 3 * time.Second

	// maxInterval is the longest interval of a load balancer, with room for jitter.
	maxInterval = 35 * time.Second
	// resolution is the time within which the checks of one client count as one.
	resolution = 500 * time.Millisecond

	maxCheckers = 1024
	maxHistory  = 16
	maxAgent    = 64

	// ownAgent begins the User-Agent of the commands and of the shipped nginx.conf. They check a node
	// right before they use it, so they need no time to notice.
	ownAgent = "Deucalion/"
)

// balancerChecks records who checks the readiness of this node. The zero value is ready to use.
// Safe for concurrent use.
type balancerChecks struct {
	mu         sync.Mutex
	checkers   map[string]*checker // By IP address and User-Agent.
	lastPassed time.Time           // The latest check that any client has passed.
}

// Observe records a readiness check and its result.
func (c *balancerChecks) Observe(r *http.Request, passed bool) {
	agent := r.UserAgent()
	if strings.HasPrefix(agent, ownAgent) {
		return
	}
	host, _, _ := net.SplitHostPort(r.RemoteAddr) // The address of a TCP connection has a port.
	key := host + " " + agent[:min(len(agent), maxAgent)]

	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if passed {
		c.lastPassed = now
	}
	if c.checkers[key] == nil && !c.add(key, now) {
		return
	}
	c.checkers[key].observe(now, passed)
}

// add adds a checker, and reports whether there was room for it.
func (c *balancerChecks) add(key string, now time.Time) bool {
	if c.checkers == nil {
		c.checkers = map[string]*checker{}
	}
	if len(c.checkers) >= maxCheckers {
		maps.DeleteFunc(c.checkers, func(_ string, old *checker) bool { return now.Sub(old.history[0]) > maxInterval })
	}
	if len(c.checkers) >= maxCheckers {
		return false
	}
	c.checkers[key] = &checker{}
	return true
}

// noticedAt returns the time by which all load balancers have noticed a shutdown that began at
// stoppedAt. If there are none, that is stoppedAt.
func (c *balancerChecks) noticedAt(stoppedAt time.Time) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if stoppedAt.Sub(c.lastPassed) > maxInterval {
		return stoppedAt
	}
	latest := stoppedAt.Add(minBalancerWait)
	for _, client := range c.checkers {
		noticeTime := min(failedChecks*client.interval, maxNoticeTime)
		noticed := client.lastPassed.Add(noticeTime + noticeMargin)
		stillChecks := time.Now().Before(client.overdue)
		if stillChecks && noticed.After(latest) {
			latest = noticed
		}
	}
	return latest
}

// checker is one client that checks the readiness.
type checker struct {
	history    []time.Time // The latest checks, newest first.
	lastPassed time.Time
	// interval and overdue are zero until the checks have been periodic. A script that polls now and
	// then must not delay a shutdown by the time between its polls.
	interval time.Duration
	overdue  time.Time // When the next periodic check is missing.
}

func (c *checker) observe(now time.Time, passed bool) {
	if passed {
		c.lastPassed = now
	}
	if len(c.history) > 0 && now.Sub(c.history[0]) < resolution {
		return
	}
	interval, ok := findInterval(now, c.history)
	if ok {
		c.interval, c.overdue = interval, now.Add(interval+jitter(interval))
	}
	kept := min(len(c.history), maxHistory-1)
	c.history = slices.Insert(c.history[:kept], 0, now)
}

// findInterval returns the shortest interval at which two of the earlier checks precede the one at
// now. Other checks may lie between them, because a load balancer runs a separate series of checks
// for each of its routes to this node.
func findInterval(now time.Time, earlier []time.Time) (time.Duration, bool) {
	for i, second := range earlier {
		interval := now.Sub(second)
		isFirst := func(t time.Time) bool { return (second.Sub(t) - interval).Abs() <= jitter(interval) }
		if interval <= maxInterval && slices.ContainsFunc(earlier[i+1:], isFirst) {
			return interval, true
		}
	}
	return 0, false
}

// jitter returns by how much two intervals of one load balancer may differ.
func jitter(interval time.Duration) time.Duration { return resolution + interval/20 }
