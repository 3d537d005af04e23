// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/notifier"

	"github.com/deucaliondb/deucalion/internal/libmetrics"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// drainTimeout limits the time spent sending queued alerts during shutdown.
const drainTimeout = 10 * time.Second

// confirmTimeout limits the wait for a quorum before a request to an Alertmanager, and before the
// evaluation of a group with a shorter interval.
const confirmTimeout = 10 * time.Second

// maxNotifyResponseBytes limits how much of an Alertmanager's response is read. Only the status
// code matters.
const maxNotifyResponseBytes = 64 << 10

// termNotifier sends alerts to Alertmanagers for one term. Its queue is discarded with the term,
// because an alert that stayed queued while another node was the leader could contradict that
// leader's alerts.
type termNotifier struct {
	manager   *notifier.Manager
	metrics   *prometheus.Registry
	discovery *alertmanagerDiscovery
	relay     *alertRelay
	transport http.RoundTripper // If nil, the client from the configuration is used.
	ctx       context.Context   // Canceling it aborts requests to Alertmanagers.
	cancel    context.CancelFunc
	wg        sync.WaitGroup
	inFlight  atomic.Int64                         // The running calls of do.
	feed      chan map[string][]*targetgroup.Group // Passes Alertmanagers to the manager.
	isolation *isolation                           // Nil outside island mode.

	// mu protects the fields below. It is also held while the manager's Alertmanagers are updated,
	// because an alert would be lost or duplicated while one of them moves between queues.
	mu      channelMutex
	entries config.AlertmanagerConfigs // As given to the manager.
	remote  []string                   // The result of peerAlertmanagers at the last update.
}

// startNotifier starts a notifier that knows the Alertmanagers discovered so far.
func (r *Ruler) startNotifier(ctx context.Context, o TermOptions, cfg *loadedConfig, reg *prometheus.Registry) (*termNotifier, error) {
	logger := r.logger.With("component", "notifier")
	n := &termNotifier{
		discovery: r.discovery, transport: r.opts.Transport, metrics: reg,
		feed: make(chan map[string][]*targetgroup.Group), mu: make(channelMutex, 1),
		relay: &alertRelay{
			peers: r.peers, term: o.Number, confirmLeader: r.confirmLeader,
			requests: r.metrics.relayed, logger: logger, routes: map[string]route{}, startedAt: r.createdAt,
		},
	}
	if o.IslandMode {
		n.relay.term = math.MaxUint64 // No election deposes an island.
		n.isolation = r.isolation
	}
	// Detach from ctx, because a graceful shutdown drains the queue after the rules have stopped.
	n.ctx, n.cancel = context.WithCancel(context.WithoutCancel(ctx))
	n.manager = notifier.NewManager(&notifier.Options{
		QueueCapacity: r.opts.QueueCapacity, MaxBatchSize: r.opts.MaxBatchSize, DrainOnShutdown: r.opts.Drain,
		Do: n.do, Registerer: reg,
	}, cfg.conf.GlobalConfig.MetricNameValidationScheme, logger)
	n.wg.Go(func() {
		defer n.cancel()
		n.manager.Run(n.feed)
		if r.opts.Drain {
			n.awaitRequests()
		}
	})
	discovered := n.discovery.nextChange()
	if err := n.applyConfig(cfg.conf); err != nil {
		n.stop(ctx)
		return nil, fmt.Errorf("notifier: %w", err)
	}
	n.wg.Go(func() { n.watch(discovered) })
	return n, nil
}

func (n *termNotifier) applyConfig(c *config.Config) error {
	c = withRelayEntry(c)
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := n.manager.ApplyConfig(c); err != nil {
		return err
	}
	n.entries = c.AlertingConfig.AlertmanagerConfigs
	n.updateLocked()
	return nil
}

// watch updates the manager whenever this node or a peer discovers other Alertmanagers.
func (n *termNotifier) watch(discovered <-chan struct{}) {
	for ownChanged := false; n.ctx.Err() == nil; {
		membersChanged := n.relay.peers.Roster.MembersChanged()
		n.mu.Lock()
		if ownChanged || !slices.Equal(n.remote, peerAlertmanagers(n.relay.peers)) {
			n.updateLocked()
		}
		n.mu.Unlock()
		select {
		case <-n.ctx.Done():
		case <-membersChanged:
			ownChanged = false
		case <-discovered:
			discovered, ownChanged = n.discovery.nextChange(), true
		}
	}
}

// updateLocked gives the manager a queue for each Alertmanager that any node has discovered.
func (n *termNotifier) updateLocked() {
	n.setTargets(n.discovery.groupsFor(n.entries))
	n.remote = peerAlertmanagers(n.relay.peers)
	n.setTargets(map[string][]*targetgroup.Group{discoveryKey(0): relayTargets(n.remote, n.manager.Alertmanagers())})
	queues := n.queues()
	n.relay.setQueues(queues)
	// The manager deletes the metrics of a removed queue, but a request in flight creates them again.
	libmetrics.Delete(n.metrics, "prometheus_notifications_", func(ls prometheus.Labels) bool {
		return !slices.Contains(queues, ls["alertmanager"])
	})
}

// queues returns the URLs of the manager's queues.
func (n *termNotifier) queues() (urls []string) {
	for _, u := range n.manager.Alertmanagers() {
		urls = append(urls, u.String())
	}
	return urls
}

// setTargets returns after the manager has processed groups. The manager accepts the second, empty
// update only after it has processed the first.
func (n *termNotifier) setTargets(groups map[string][]*targetgroup.Group) {
	for _, update := range []map[string][]*targetgroup.Group{groups, nil} {
		select {
		case <-n.ctx.Done():
		case n.feed <- update:
		}
	}
}

// Send implements rules.Sender.
func (n *termNotifier) Send(alerts ...*notifier.Alert) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.manager.Send(alerts...)
}

// do sends a request to an Alertmanager after a quorum has confirmed that this node is still the
// leader. The check is needed because alerts may have been queued for a while, and a deposed leader
// may not have noticed yet. If leadership is lost while the request is in flight, the next leader
// sends the same alert with the same start time.
//
// The result is that of the delivery through any node, so the manager's metrics count an alert as
// dropped only if every node has failed.
func (n *termNotifier) do(ctx context.Context, client *http.Client, req *http.Request) (*http.Response, error) {
	n.inFlight.Add(1)
	defer n.inFlight.Add(-1)
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return nil, err
	}
	if n.transport != nil {
		client = &http.Client{Transport: n.transport}
	}
	// The configured timeout applies to this node's attempt alone, to leave time for the peers.
	deadline, _ := ctx.Deadline()
	timeout := time.Until(deadline)
	if n.isolation != nil {
		if err := n.isolation.await(n.ctx, req.URL.String()); err != nil {
			return nil, err
		}
	}
	b := batch{queue: req.URL.String(), body: body}
	ctx = n.ctx
	switch own := len(n.discovery.endpointsOf(b.target())); {
	case b.target() == b.queue:
		b.sendDirect = func(ctx context.Context) (int, error) { return postAlerts(ctx, client, timeout, b.queue, body) }
		b.directOnly = own > 1
	case own > 0:
		// This node has discovered the Alertmanager by now, so the manager is draining the old queue.
		// That blocks all other queues, so it must not wait long for an Alertmanager that is down.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, minHedgeDelay)
		defer cancel()
	}
	if err := n.relay.deliver(ctx, b); err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
}

// awaitRequests waits for the batches that had left their queues before the manager drained those.
// The wait is short because no node evaluates rules meanwhile.
func (n *termNotifier) awaitRequests() {
	const timeout, pollInterval = time.Second, 10 * time.Millisecond
	ctx, cancel := context.WithTimeout(n.ctx, timeout)
	defer cancel()
	timeutil.Sleep(ctx, pollInterval) // The manager may still be encoding a batch.
	for n.inFlight.Load() > 0 && ctx.Err() == nil {
		timeutil.Sleep(ctx, pollInterval)
	}
}

// stop stops the notifier. If Options.Drain is set, it first sends the queued alerts, for as long
// as the term lasts.
func (n *termNotifier) stop(term context.Context) {
	if term.Err() != nil {
		n.cancel()
	}
	defer context.AfterFunc(term, n.cancel)()
	defer time.AfterFunc(drainTimeout, n.cancel).Stop()
	n.manager.Stop()
	n.wg.Wait()
}
