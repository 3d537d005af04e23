// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/logging"
	"github.com/deucaliondb/deucalion/internal/redact"
)

const (
	// minHedgeDelay is the shortest time after which the next node is tried although a request is
	// still in flight. Waiting for the timeout of a request that a firewall drops could let firing
	// alerts expire. A duplicate is harmless, because Alertmanager identifies alerts by their labels.
	minHedgeDelay = 2 * time.Second
	// directRetryInterval is how long a peer that has delivered alerts is tried before this node.
	directRetryInterval = time.Minute
	// relayTimeout limits a request to a peer, which applies its own timeout for the Alertmanager.
	relayTimeout = time.Minute
	// degradedAfter is how long alerts must have been relayed before this node counts as degraded.
	// The discovery of a healthy node can be a few seconds behind that of its peers.
	degradedAfter = 10 * time.Second
	// startupTime is how long the discovery, the DNS and the network of a new process or pod may lag.
	startupTime = 30 * time.Second
	// degradedFor is how long this node counts as degraded after its last relayed batch.
	degradedFor = 5 * time.Minute

	direct = "" // In place of a peer's ID, this node.
)

// alertRelay delivers batches of alerts through whichever node can reach the Alertmanager. The
// notifier sends one batch at a time per Alertmanager, so alerts stay in order, and an Alertmanager
// that is down does not delay the others. Safe for concurrent use.
type alertRelay struct {
	peers         Peers
	term          uint64
	confirmLeader func(ctx context.Context, retryFor time.Duration) error
	requests      *prometheus.CounterVec
	logger        *slog.Logger
	limiter       logging.Limiter
	startedAt     time.Time     // When this node started.
	addedQueues   atomic.Uint64 // Counts the Alertmanagers that have appeared or returned.

	mu     sync.Mutex       // Protects routes.
	routes map[string]route // By the URL of the notifier's queue.
}

// route records how the latest batch reached an Alertmanager, or why it did not.
type route struct {
	via           string
	latency       time.Duration
	at            time.Time
	err           error
	triedDirectAt time.Time // When this node was last tried.
	relayedSince  time.Time // Since when via has been a peer.
	atStartup     bool      // Whether this node was last tried within startupTime.
}

// batch is one request to an Alertmanager.
type batch struct {
	queue string // The URL of the notifier's queue. See relayScheme.
	body  []byte
	// sendDirect is nil if only peers have discovered the Alertmanager. The alerts have then not
	// been relabeled.
	sendDirect func(context.Context) (status int, err error)
	// directOnly is set if a peer could not tell which entry the batch is for. See errAmbiguous.
	directOnly bool
}

// target returns the URL of the Alertmanager, which may have a machineSuffix.
func (b batch) target() string { return strings.TrimPrefix(b.queue, relayScheme) }

// attempt is the result of sending a batch through one node.
type attempt struct {
	via     string
	status  int // 0 if err is set.
	err     error
	latency time.Duration
}

func (a attempt) delivered() bool { return a.status/100 == 2 }

// rejected reports whether the Alertmanager would give every node the same response.
func (a attempt) rejected() bool {
	return a.status == http.StatusBadRequest || a.status == http.StatusTooManyRequests
}

func (a attempt) failure() error {
	err := a.err
	if err == nil {
		err = fmt.Errorf("bad response status %d %s", a.status, http.StatusText(a.status))
	}
	if a.via != direct {
		err = fmt.Errorf("through node %s: %w", a.via, err)
	}
	return redact.Error(err)
}

// deliver tries one node after another until the Alertmanager has accepted or rejected b. It
// cancels and awaits the remaining requests before it returns.
func (r *alertRelay) deliver(ctx context.Context, b batch) error {
	last := r.lastRoute(b.queue)
	pending := r.candidates(b, last)
	if len(pending) == 0 {
		return errors.New("no node has discovered this Alertmanager")
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan attempt, len(pending))
	var errs []error
	triedDirect := false
	for total := len(pending); len(errs) < total; {
		var hedge <-chan time.Time
		if len(pending) > 0 && len(results) == 0 {
			if err := r.confirmLeader(ctx, confirmTimeout); err != nil {
				return errors.Join(append(errs, err)...)
			}
		}
		// A result that arrived during the confirmation may make another request unnecessary.
		if len(pending) > 0 && len(results) == 0 {
			via := pending[0]
			pending, triedDirect = pending[1:], triedDirect || via == direct
			wg.Go(func() { results <- r.try(ctx, b, via) })
			// An Alertmanager that is always slow must not get every batch from every node.
			hedge = time.After(max(minHedgeDelay, 2*last.latency))
		}
		select {
		case <-hedge:
		case a := <-results:
			if a.delivered() {
				r.record(b, last, a, triedDirect, errs)
				return nil
			}
			if errs = append(errs, a.failure()); a.rejected() {
				total = len(errs)
			}
		}
	}
	err := errors.Join(errs...)
	r.setRoute(b.queue, route{latency: last.latency, at: time.Now(), err: err})
	return err
}

// candidates returns the nodes that have discovered the Alertmanager of b, in the order in which to
// try them.
func (r *alertRelay) candidates(b batch, last route) []string {
	var fresh, stale []string
	for _, m := range otherMembers(r.peers) {
		switch {
		case b.directOnly || !slices.Contains(alertmanagersOf(r.peers, m), b.target()):
		case m.Stale:
			stale = append(stale, m.ID)
		case m.ID == last.via:
			fresh = slices.Insert(fresh, 0, m.ID)
		default:
			fresh = append(fresh, m.ID)
		}
	}
	if b.sendDirect != nil {
		position := 0
		if len(fresh) > 0 && fresh[0] == last.via && time.Since(last.triedDirectAt) < directRetryInterval {
			position = 1
		}
		fresh = slices.Insert(fresh, position, direct)
	}
	return append(fresh, stale...)
}

func (r *alertRelay) try(ctx context.Context, b batch, via string) attempt {
	a, start := attempt{via: via}, time.Now()
	if via == direct {
		a.status, a.err = b.sendDirect(ctx)
	} else {
		a.status, a.err = r.askPeer(ctx, b, via)
		switch {
		case a.delivered():
			r.requests.WithLabelValues("success").Inc()
		case ctx.Err() == nil:
			r.requests.WithLabelValues("failure").Inc()
		}
	}
	a.latency = time.Since(start)
	return a
}

func (r *alertRelay) askPeer(ctx context.Context, b batch, id string) (status int, err error) {
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	target, _, _ := strings.Cut(b.target(), machineSuffix)
	q := url.Values{
		relayParamTerm:    {strconv.FormatUint(r.term, 10)},
		relayParamURL:     {target},
		relayParamRelabel: {strconv.FormatBool(b.sendDirect == nil)},
	}
	resp, err := r.peers.RPC.AskPeer(ctx, id, http.MethodPost, protocol.AlertRelayPath+"?"+q.Encode(), nil, bytes.NewReader(b.body))
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if text, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)); len(text) > 0 {
		return 0, errors.New(strings.TrimSpace(string(text)))
	}
	return resp.StatusCode, nil
}

// record records a delivery. errs are the failures that preceded it.
func (r *alertRelay) record(b batch, last route, a attempt, triedDirect bool, errs []error) {
	now := time.Now()
	next := route{via: a.via, latency: a.latency, at: now, triedDirectAt: last.triedDirectAt, relayedSince: last.relayedSince}
	if triedDirect {
		next.triedDirectAt = now
	}
	if last.via == direct {
		next.relayedSince = now
	}
	untried := b.sendDirect != nil && !triedDirect
	next.atStartup = now.Sub(r.startedAt) < startupTime || last.atStartup && untried
	r.setRoute(b.queue, next)
	isNews := a.via != last.via || triedDirect || last.atStartup
	if next.showsFault(b.queue) && isNews && r.limiter.Allow(b.queue) {
		reason := cmp.Or(errors.Join(errs...), errors.New("no response"))
		if b.sendDirect == nil {
			reason = errors.New("this node has not discovered the Alertmanager")
		}
		r.logger.Warn("Sent alerts through another node; check this node's credentials, network and discovery",
			"alertmanager", b.target(), "peer", a.via, "err", reason)
	}
}

// showsFault reports whether a peer has delivered alerts that a healthy node would send itself.
func (r route) showsFault(queue string) bool {
	return r.via != direct && !r.atStartup && !isOnOtherMachine(queue)
}

// setQueues sets the queues whose routes are recorded.
func (r *alertRelay) setQueues(queues []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	routes := map[string]route{}
	for _, queue := range queues {
		last, known := r.routes[queue]
		if !known {
			r.addedQueues.Add(1)
		}
		routes[queue] = last
	}
	r.routes = routes
}

func (r *alertRelay) lastRoute(queue string) route {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.routes[queue]
}

// setRoute records a route, unless its queue was removed while the batch was in flight.
func (r *alertRelay) setRoute(queue string, to route) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, ok := r.routes[queue]; ok {
		r.routes[queue] = to
	}
}

// health reports whether this node depends on a peer to reach an Alertmanager. An Alertmanager that
// no node can reach is not a fault of this node.
func (r *alertRelay) health() health.Result {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, queue := range slices.Sorted(maps.Keys(r.routes)) {
		route := r.routes[queue]
		if route.showsFault(queue) && time.Since(route.relayedSince) >= degradedAfter && time.Since(route.at) < degradedFor {
			return health.Degradedf("it sends alerts to %s through node %s; check its credentials, network and discovery",
				strings.TrimPrefix(queue, relayScheme), route.via)
		}
	}
	return health.OK()
}
