// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package balancer keeps a stopping node serving until its load balancers have stopped sending.
//
// The timing of the checks cannot tell when that is: one address may check for several backends or
// machines, each of which counts its own failures. So the node watches the requests too. Silence
// alone is no proof either, because requests may be rare. checker.reasonToWait combines the two.
package balancer

import (
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/api/web"
)

const (
	maxCheckerHosts = 1024
	maxHostCheckers = 8
	maxAgent        = 64

	// ownAgent begins the User-Agent of the commands and of the shipped nginx.conf. They check a node
	// right before they use it, so they need no time to notice.
	ownAgent = "Deucalion/"
)

// Watch records who checks the readiness of this node, and when requests arrive. The zero
// value is ready to use. Safe for concurrent use.
type Watch struct {
	mu       sync.Mutex
	checkers map[string][]*checker // By IP address. There is one for each User-Agent.
	all      traffic               // The requests from all addresses.
}

// ObserveCheck records a readiness check and its result.
func (w *Watch) ObserveCheck(r *http.Request, passed bool) {
	host, agent := clientOf(r)
	if isProbe(host, agent) || web.IsForwarded(r) {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	c := w.findOrAdd(host, agent, now)
	if c != nil {
		c.observeCheck(now, passed)
	}
}

// ObserveRequests records the requests to next that a load balancer may have sent.
func (w *Watch) ObserveRequests(next http.Handler) http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		w.observeRequest(r)
		next.ServeHTTP(rw, r)
	})
}

func (w *Watch) observeRequest(r *http.Request) {
	host, agent := clientOf(r)
	forwarded := web.IsForwarded(r)
	if !forwarded && (web.IsMonitoring(r) || strings.HasPrefix(agent, ownAgent)) {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	w.all.observe(now)
	for _, c := range w.checkers[host] {
		c.observeRequest(now, agent, forwarded)
	}
}

// awaitedBalancer is a load balancer that may still send requests.
type awaitedBalancer struct{ address, agent, reason string }

// awaited returns one of the load balancers that a node must wait for, if its shutdown began at
// stoppedAt.
func (w *Watch) awaited(stoppedAt time.Time) (_ awaitedBalancer, found bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	for host, checkers := range w.checkers {
		for _, c := range checkers {
			reason := c.reasonToWait(now, stoppedAt, w.all)
			if reason != "" {
				return awaitedBalancer{host, c.agent, reason}, true
			}
		}
	}
	return awaitedBalancer{}, false
}

// findOrAdd returns nil if there is no room for another checker. One that has left starts anew.
func (w *Watch) findOrAdd(host, agent string, now time.Time) *checker {
	known := slices.IndexFunc(w.checkers[host], func(c *checker) bool { return c.agent == agent && !c.hasLeft(now) })
	if known >= 0 {
		return w.checkers[host][known]
	}
	if w.checkers == nil {
		w.checkers = map[string][]*checker{}
		w.all = traffic{since: now}
	}
	w.forgetFormer(now)
	if len(w.checkers) >= maxCheckerHosts || len(w.checkers[host]) >= maxHostCheckers {
		return nil
	}
	c := newChecker(strings.Clone(agent), now)
	w.checkers[host] = append(w.checkers[host], c)
	return c
}

func (w *Watch) forgetFormer(now time.Time) {
	for host, checkers := range w.checkers {
		w.checkers[host] = slices.DeleteFunc(checkers, func(c *checker) bool { return c.hasLeft(now) })
		if len(w.checkers[host]) == 0 {
			delete(w.checkers, host)
		}
	}
}

func clientOf(r *http.Request) (host, agent string) {
	host, _, _ = net.SplitHostPort(r.RemoteAddr) // The address of a TCP connection has a port.
	agent = r.UserAgent()
	return host, agent[:min(len(agent), maxAgent)]
}

// isProbe reports whether a client's checks are known to direct no requests: those of a command,
// the Blackbox exporter, or the health check of a container. On another machine, curl may be the
// check script of a load balancer.
func isProbe(host, agent string) bool {
	isTool := strings.HasPrefix(agent, "curl/") || strings.HasPrefix(agent, "Wget")
	isLocalTool := isTool && net.ParseIP(host).IsLoopback()
	return isLocalTool || strings.HasPrefix(agent, ownAgent) || strings.HasPrefix(agent, "Blackbox")
}
