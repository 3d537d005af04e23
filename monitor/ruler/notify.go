// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/notifier"
	"github.com/prometheus/prometheus/rules"
)

// drainTimeout limits the time spent sending queued alerts during shutdown.
const drainTimeout = 10 * time.Second

// maxNotifyResponseBytes limits how much of an Alertmanager's response is read. Only the status
// code matters.
const maxNotifyResponseBytes = 64 << 10

// termNotifier sends alerts to Alertmanagers for one term. Its queue is discarded with the term,
// because an alert that stayed queued while another node was the leader could contradict that
// leader's alerts.
type termNotifier struct {
	manager       *notifier.Manager
	confirmLeader func(context.Context) error
	transport     http.RoundTripper // If nil, the client from the configuration is used.
	ctx           context.Context   // Canceling it aborts requests to Alertmanagers.
	cancel        context.CancelFunc
	wg            sync.WaitGroup
}

// startNotifier starts a notifier that knows the Alertmanagers discovered so far.
func (r *Ruler) startNotifier(ctx context.Context, cfg *loadedConfig, reg prometheus.Registerer) (*termNotifier, error) {
	n := &termNotifier{confirmLeader: r.confirmLeader, transport: r.opts.Transport}
	// Detach from ctx, because a graceful shutdown drains the queue after the rules have stopped.
	n.ctx, n.cancel = context.WithCancel(context.WithoutCancel(ctx))
	n.manager = notifier.NewManager(&notifier.Options{
		QueueCapacity: r.opts.QueueCapacity, MaxBatchSize: r.opts.MaxBatchSize, DrainOnShutdown: r.opts.Drain,
		Do: n.do, Registerer: reg,
	}, cfg.conf.GlobalConfig.MetricNameValidationScheme, r.logger.With("component", "notifier"))
	if err := n.manager.ApplyConfig(cfg.conf); err != nil {
		n.cancel()
		return nil, fmt.Errorf("notifier: %w", err)
	}
	groups, changed := r.discovery.latest()
	feed := make(chan map[string][]*targetgroup.Group)
	n.wg.Go(func() {
		defer n.cancel()
		n.manager.Run(feed)
	})
	// Send twice. The manager accepts the second update only after it has processed the first, so
	// it knows the Alertmanagers before the first alert arrives.
	feed <- groups
	feed <- groups
	n.wg.Go(func() {
		for {
			select {
			case <-n.ctx.Done():
				return
			case <-changed:
			}
			groups, changed = r.discovery.latest()
			select {
			case <-n.ctx.Done():
			case feed <- groups:
			}
		}
	})
	return n, nil
}

// checkNotifier returns an error if a notifier would reject c, for example because a certificate
// file is missing. It uses a temporary notifier, because followers have none, and because a running
// notifier loses its Alertmanager queues when it rejects a configuration.
func checkNotifier(c *config.Config) error {
	m := notifier.NewManager(&notifier.Options{}, c.GlobalConfig.MetricNameValidationScheme, slog.New(slog.DiscardHandler))
	return m.ApplyConfig(c)
}

// do sends a request to an Alertmanager after a quorum has confirmed that this node is still the
// leader. The check is needed because alerts may have been queued for a while, and a deposed leader
// may not have noticed yet. If leadership is lost while the request is in flight, the next leader
// sends the same alert with the same start time.
func (n *termNotifier) do(ctx context.Context, client *http.Client, req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)()
	if err := n.confirmLeader(ctx); err != nil {
		return nil, err
	}
	if n.transport != nil {
		client = &http.Client{Transport: n.transport}
	}
	resp, err := client.Do(req.WithContext(ctx))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxNotifyResponseBytes))
	if err != nil {
		return nil, err
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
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

// notification holds the alerts that an alerting rule is about to send to Alertmanagers.
type notification struct {
	rules []alertingRule // The rule, and any others in its group with the same expression.
	send  func()
}

// send implements rules.NotifyFunc. Prometheus calls it, then opens an appender with the same
// context and commits it. The alerts are held until that commit, so that the next leader knows
// every alert that Alertmanagers have received. They are sent even if the commit fails, because
// they may be about the cause of the failure, such as full disks.
func (t *term) send(ctx context.Context, expr string, alerts ...*rules.Alert) {
	if t.islandMode { // See WithoutQuorum.
		alerts = slices.DeleteFunc(alerts, func(a *rules.Alert) bool { return !a.ResolvedAt.IsZero() && a.FiredAt.Before(t.began) })
	}
	for _, a := range alerts {
		// ValidUntil is relative to the evaluation timestamp, so Alertmanager would treat the
		// alerts of a late evaluation as resolved. Make it relative to now. The alerts are copies,
		// so they can be modified.
		a.ValidUntil = a.ValidUntil.Add(time.Since(a.LastSentAt))
	}
	e := ctx.Value(evaluationKey{}).(*evaluation)
	e.notifications.Store(ctx, notification{rules: e.state.alerts[expr], send: func() {
		if len(alerts) > 0 && t.ctx.Err() == nil {
			rules.SendAlerts(t.notifier.manager, t.config.Load().externalURL.String())(ctx, expr, alerts...)
		}
	}})
}
