// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/storage/remote"

	"github.com/deucaliondb/deucalion/internal/util/liblog"
)

const (
	// A search that finds no working route is repeated after a delay between these bounds, so that
	// an endpoint that is down for all nodes gets few additional requests.
	minSearchDelay = time.Second
	maxSearchDelay = 30 * time.Second
	// rejectionSearchDelay replaces that delay if a node was rejected. It does not grow, because
	// samples may be dropped in the meantime.
	rejectionSearchDelay = 5 * time.Second
	// dropGrace is how long a rejected request is retried for the sake of a node that could not
	// try it. It outlasts a restart of that node.
	dropGrace = 2 * time.Minute
	// While a peer relays, the direct route is probed at an interval between these bounds. The
	// interval grows only if the route passes probes but fails real requests.
	minProbeInterval = 10 * time.Second
	maxProbeInterval = 10 * time.Minute
	// cheapFailure is the duration below which a failed attempt does not noticeably delay the queue.
	cheapFailure = time.Second
)

// direct is the route on which this node sends a request itself. All other routes are node IDs.
const direct = ""

// routes sends requests to one endpoint.
type routes interface {
	// peers returns the other nodes that have the endpoint or may have it.
	peers() []string
	send(ctx context.Context, route string, req []byte, attempt int) result
	// probe sends a request without samples on the direct route.
	probe(ctx context.Context) result
}

// router sends each request for one endpoint on the route that worked last, and searches for
// another route when that one fails. A request is on at most one route at a time and store returns
// only when it is over, so the queue's order per series is preserved. Safe for concurrent use.
type router struct {
	routes  routes
	logger  *slog.Logger
	limiter liblog.Limiter
	relayed prometheus.Counter

	ctx    context.Context // Limits the probes.
	cancel context.CancelFunc
	probes sync.WaitGroup

	// searching is held during a search. It is a channel so that the wait can be canceled.
	searching chan struct{}
	// excused holds the routes for whose sake rejected requests are retried. Protected by searching.
	excused map[string]period

	mu      sync.Mutex // Protects the fields below.
	current string
	relay   string // The peer that has relayed last. Reset when the direct route works.
	failing bool   // Whether the latest request failed on all routes.

	nextSearch   time.Time
	searchDelay  time.Duration
	retryErr     error // Returned for rejected requests until nextSearch, if not nil.
	sharedStatus int   // The status with which all nodes were rejected in the last search, or 0.

	directFailure result // The latest failure of the direct route.
	directSlow    bool   // Whether that failure took longer than cheapFailure.
	probeFailed   bool   // Whether a probe has failed since the direct route last worked.
	probing       bool
	nextProbe     time.Time
	probeInterval time.Duration
	returnedAt    time.Time // When a probe last restored the direct route.
}

// period holds the first and the latest of consecutive failures of a route.
type period struct{ first, latest time.Time }

func newRouter(routes routes, logger *slog.Logger, relayed prometheus.Counter) *router {
	r := &router{routes: routes, logger: logger, relayed: relayed, searching: make(chan struct{}, 1)}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

// close stops a running probe. It must be called after the last call to store has returned.
func (r *router) close() {
	r.cancel()
	r.probes.Wait()
}

// store is like remote.WriteClient.Store. It returns an error that makes the queue drop the request
// only if no other node can be expected to deliver it.
func (r *router) store(ctx context.Context, req []byte, attempt int) (remote.WriteResponseStats, error) {
	route := r.pick()
	res := r.send(ctx, route, req, attempt)
	if res.outcome != final && res.outcome != busy {
		select {
		case r.searching <- struct{}{}:
			res = r.search(ctx, map[string]result{route: res}, req, attempt)
			<-r.searching
		case <-ctx.Done():
		}
	}
	if res.err != nil && ctx.Err() != nil {
		return res.stats, ctx.Err() // The request was interrupted, so it must not count as rejected.
	}
	return res.stats, res.err
}

// pick returns the current route, and starts a probe if one is due.
func (r *router) pick() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current != direct && !r.probing && !r.failing && !time.Now().Before(r.nextProbe) {
		r.probing = true
		r.probes.Go(r.probe)
	}
	return r.current
}

// send tries one route.
func (r *router) send(ctx context.Context, route string, req []byte, attempt int) result {
	start := time.Now()
	res := r.routes.send(ctx, route, req, attempt)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case res.outcome == final:
		r.failing, r.searchDelay, r.retryErr, r.sharedStatus = false, 0, nil, 0
		switch {
		case route != direct && res.err == nil:
			r.relayed.Inc()
		case route == direct && r.current == direct && r.relay != "":
			r.stopRelayingLocked()
		}
	case route == direct:
		r.directFailure, r.directSlow = res, time.Since(start) >= cheapFailure
	}
	return res
}

// search tries the routes that are not in failed yet, unless a recent search predicts the result.
// r.searching must be held.
func (r *router) search(ctx context.Context, failed map[string]result, req []byte, attempt int) result {
	r.mu.Lock()
	current, relay := r.current, r.relay
	r.mu.Unlock()
	if _, tried := failed[current]; !tried { // Another request has found a route in the meantime.
		res := r.send(ctx, current, req, attempt)
		if res.outcome == final || res.outcome == busy {
			return res
		}
		failed[current] = res
	}
	if res, ok := r.predict(failed[current]); ok {
		return res
	}
	// The last relay is the most likely to work, and the direct route is known to have failed.
	candidates := r.routes.peers()
	if i := slices.Index(candidates, relay); i > 0 {
		candidates[0], candidates[i] = candidates[i], candidates[0]
	}
	for _, route := range append(candidates, direct) {
		if _, tried := failed[route]; tried {
			continue
		}
		if ctx.Err() != nil {
			break
		}
		res := r.send(ctx, route, req, attempt)
		if res.outcome == final {
			r.switchTo(route)
			return res
		}
		failed[route] = res
	}
	if ctx.Err() != nil {
		return result{err: ctx.Err()}
	}
	return r.giveUp(failed)
}

// predict returns the result of a request that has failed on the current route, if the last search
// is recent enough to stand in for a new one.
func (r *router) predict(res result) (_ result, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case !time.Now().Before(r.nextSearch):
		return res, false
	case res.outcome != rejected:
		return res, true
	case r.retryErr != nil:
		return result{err: r.retryErr}, true
	}
	return res, res.status == r.sharedStatus
}

// switchTo makes route the current route after it has delivered a request.
func (r *router) switchTo(route string) {
	clear(r.excused)
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if r.current == direct {
		if now.Sub(r.returnedAt) < maxProbeInterval && r.directSlow {
			// Each return to a route that hangs costs a timeout.
			r.probeInterval = min(2*r.probeInterval, maxProbeInterval)
		} else {
			r.probeInterval = minProbeInterval
		}
		r.nextProbe = now.Add(r.probeInterval)
	}
	r.current, r.nextSearch = route, now.Add(minSearchDelay)
	if route == r.relay {
		return
	}
	if route == direct {
		r.stopRelayingLocked()
		return
	}
	r.relay = route
	if r.limiter.Allow("relay") {
		r.logger.Warn("Remote write fails on this node but works on another; relaying through that node",
			"peer", route, "err", r.directFailure.err)
	}
}

func (r *router) stopRelayingLocked() {
	r.relay, r.probeFailed = "", false
	if r.limiter.Allow("direct") {
		r.logger.Info("Remote write works on this node again; stopped relaying")
	}
}

// giveUp returns the result of a request that has failed on all routes. The route that worked last
// decides: if it failed temporarily, as during an outage of the endpoint, the request is retried.
// If it was rejected, the other routes can only delay the drop, so that one node without access
// does not block the queue forever.
func (r *router) giveUp(failed map[string]result) result {
	r.mu.Lock()
	current := r.relay // Not r.current, which a probe may have reset on trial.
	r.mu.Unlock()
	if res, tried := failed[current]; !tried || res.outcome == unavailable {
		current = direct
	}
	res, now := failed[current], time.Now()
	var statuses []int
	for _, f := range failed {
		if f.outcome == rejected {
			statuses = append(statuses, f.status)
		}
	}
	var retryErr error
	if res.outcome == rejected {
		retryErr = r.excuse(failed, now)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.current, r.failing, r.retryErr, r.sharedStatus = current, true, retryErr, 0
	if res.outcome != rejected {
		r.searchDelay = min(max(2*r.searchDelay, minSearchDelay), maxSearchDelay)
		r.nextSearch = now.Add(r.searchDelay)
		return res
	}
	r.nextSearch = now.Add(rejectionSearchDelay)
	if retryErr != nil {
		return result{err: retryErr}
	}
	// Differing statuses prove nothing about the next request: this node may lack credentials
	// while the others were rejected only for the size of this request.
	if len(slices.Compact(statuses)) == 1 {
		r.sharedStatus = res.status
	}
	return res
}

// excuse returns the recoverable error of a route that has failed temporarily for less than
// dropGrace, or nil if there is none. r.searching must be held.
func (r *router) excuse(failed map[string]result, now time.Time) (err error) {
	previous := r.excused
	r.excused = map[string]period{}
	for _, route := range slices.Sorted(maps.Keys(failed)) {
		if failed[route].outcome == rejected {
			continue
		}
		p := previous[route]
		if now.Sub(p.latest) > dropGrace {
			p.first = now // The route may have worked in between.
		}
		r.excused[route] = period{p.first, now}
		// The endpoint's own response takes precedence, because it may have a Retry-After header.
		if now.Sub(p.first) < dropGrace && (err == nil || failed[route].status != 0) {
			err = failed[route].err
		}
	}
	return err
}

// probe returns to the direct route if it seems to work again. It uses an empty request in the
// background, because a real one would stall the queue for as long as it hangs.
func (r *router) probe() {
	start := time.Now()
	res := r.routes.probe(r.ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.probing, r.nextProbe = false, time.Now().Add(r.probeInterval)
	if r.current == direct || r.ctx.Err() != nil {
		return
	}
	r.probeFailed = r.probeFailed || res.outcome != final
	// An endpoint may respond to an empty request with any error, so only a real request can confirm
	// one. That is affordable if the error comes promptly.
	if res.outcome == final || res.status != 0 && time.Since(start) < cheapFailure {
		r.current, r.returnedAt, r.nextSearch = direct, time.Now(), time.Time{}
	}
}

// routerStatus describes a router for health checks.
type routerStatus struct {
	relay   string // The peer that relays because of a lasting failure of this node, or "".
	status  int    // The HTTP status of that failure, or 0 if there was no response.
	failing bool   // Whether the latest request failed on all routes.
}

func (r *router) status() routerStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := routerStatus{failing: r.failing}
	if r.probeFailed {
		s.relay, s.status = r.relay, r.directFailure.status
	}
	return s
}
