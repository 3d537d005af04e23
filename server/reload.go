// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/util/notifications"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/node"
	"github.com/deucaliondb/deucalion/internal/util/redact"
	"github.com/deucaliondb/deucalion/internal/util/tick"
)

// reloader holds the current configuration, and applies each new one to the components that have
// subscribed. Safe for concurrent use.
type reloader struct {
	loader        configLoader
	notifications *notifications.Notifications
	logger        *slog.Logger

	current         atomic.Pointer[configuration]
	status          atomic.Pointer[reloadStatus]
	lastSuccessful  prometheus.Gauge
	lastSuccessTime prometheus.Gauge
	hashInfo        *prometheus.GaugeVec
	// clusterLabels returns the external labels in effect, given those in this node's file.
	clusterLabels func(own labels.Labels) labels.Labels
	// applySettings submits this node's values for the cluster-wide settings to the leader.
	applySettings func(context.Context) error
	// reloadRoles reloads the roles file.
	reloadRoles func() error

	watching sync.WaitGroup // tracks the goroutine of startWatching

	mu          sync.Mutex // protects the fields below, and is held for the duration of a reload.
	started     bool       // whether applyInitial has been called
	subscribers []subscriber
	sum         string // checksum of the last configuration that was applied without an error
}

// reloadStatus is the outcome of the most recent reload.
type reloadStatus struct {
	ok bool
	at time.Time // time of the last successful reload
}

// subscriber is a component that depends on the configuration. If apply returns an error, the
// component keeps its previous configuration.
type subscriber struct {
	name  string
	apply func(*config.Config) error
}

func newReloader(loader configLoader, initial *configuration, n *notifications.Notifications, logger *slog.Logger, reg prometheus.Registerer) *reloader {
	f := promauto.With(reg)
	gauge := func(name, help string) prometheus.Gauge {
		return f.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
	}
	r := &reloader{
		loader: loader, notifications: n, logger: logger,
		reloadRoles:     func() error { return nil },
		lastSuccessful:  gauge("prometheus_config_last_reload_successful", "Whether the last configuration reload attempt was successful."),
		lastSuccessTime: gauge("prometheus_config_last_reload_success_timestamp_seconds", "Timestamp of the last successful configuration reload."),
		hashInfo: f.NewGaugeVec(prometheus.GaugeOpts{
			Name: "deucalion_config_hash_info",
			Help: "Hash of the current configuration file and the files that it refers to. It should be the same on all nodes.",
		}, []string{"hash"}),
	}
	r.current.Store(initial)
	r.status.Store(&reloadStatus{ok: true, at: time.Now().UTC()})
	return r
}

// setCluster connects the reloader to the cluster. It must be called before applyInitial.
func (r *reloader) setCluster(c *cluster.Node) {
	r.clusterLabels, r.applySettings = c.ExternalLabels, c.ApplySettings
}

// lastReload reports whether the most recent reload succeeded, and returns the time of the last
// successful one.
func (r *reloader) lastReload() (ok bool, at time.Time) {
	s := r.status.Load()
	return s.ok, s.at
}

// config returns the current configuration.
func (r *reloader) config() *configuration { return r.current.Load() }

// subscribe registers apply to be called with the initial configuration and on every reload.
// Subscribers are called in the order of their registration.
func (r *reloader) subscribe(name string, apply func(*config.Config) error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.subscribers = append(r.subscribers, subscriber{name, apply})
}

// applyInitial applies the configuration that was loaded at startup.
func (r *reloader) applyInitial() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.started = true
	return r.applyLocked(r.current.Load())
}

// reload loads and applies the configuration file. If loading fails, the old configuration stays in
// effect. If a subscriber rejects the new configuration, only that subscriber keeps the old one, as
// in Prometheus. If reload returns nil, the new configuration is fully in effect.
//
// The roles file is reloaded independently, so that an error in one file does not block the other.
func (r *reloader) reload() error {
	return errors.Join(r.reloadRoles(), r.reloadConfig())
}

func (r *reloader) reloadConfig() error {
	r.mu.Lock()
	err := r.reloadLocked()
	r.mu.Unlock()
	if err != nil {
		return err
	}
	return r.publishSettings()
}

func (r *reloader) reloadLocked() (err error) {
	r.logger.Info("Loading configuration file", "filename", r.loader.file.Path)
	defer func() {
		if err == nil {
			r.notifications.DeleteNotification(notifications.ConfigurationUnsuccessful)
			return
		}
		r.lastSuccessful.Set(0)
		r.status.Store(&reloadStatus{at: r.status.Load().at})
		r.notifications.AddNotification(notifications.ConfigurationUnsuccessful)
		r.logger.Error("Error reloading config", "err", err)
	}()
	c, err := r.loader.load()
	if err != nil {
		return fmt.Errorf("couldn't load configuration (--config.file=%q): %w", r.loader.file.Path, err)
	}
	return r.applyLocked(c)
}

func (r *reloader) applyLocked(c *configuration) error {
	start := time.Now()
	c = r.withClusterLabels(c)
	r.current.Store(c) // Subscribers that call config must see the new configuration.
	r.hashInfo.Reset()
	// The hash changes even if a subscriber fails, because the others use the new configuration.
	r.hashInfo.WithLabelValues(c.hash).Set(1)
	var errs []error
	for _, p := range r.subscribers {
		if err := redact.Error(p.apply(c.file)); err != nil {
			r.logger.Error("Failed to apply configuration", "part", p.name, "err", err)
			errs = append(errs, fmt.Errorf("%s: %w", p.name, err))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("one or more errors occurred while applying the new configuration (--config.file=%q): %w", r.loader.file.Path, err)
	}
	r.lastSuccessful.Set(1)
	r.status.Store(&reloadStatus{ok: true, at: time.Now().UTC()})
	r.lastSuccessTime.SetToCurrentTime()
	r.sum = c.sum
	r.logger.Info("Completed loading of configuration file", "filename", r.loader.file.Path, "hash", c.hash, "duration", time.Since(start))
	return nil
}

// startWatching runs watch in the background until the returned function is called. That function
// does not wait for a reload in progress. Use wait for that.
func (r *reloader) startWatching(requests <-chan struct{}) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	r.watching.Go(func() { r.watch(ctx, requests) })
	return cancel
}

// wait blocks until the goroutine of startWatching has returned or ctx is done.
func (r *reloader) wait(ctx context.Context) error {
	done := make(chan struct{})
	go func() {
		r.watching.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("configuration reload still in progress after %s", node.ReloadTimeout)
	}
}

// watch reloads the configuration on each request and, if enabled, when a file has changed. It also
// follows changes of the cluster's external labels. It returns when ctx is canceled.
func (r *reloader) watch(ctx context.Context, requests <-chan struct{}) {
	var files <-chan time.Time
	if r.loader.file.AutoReload {
		interval := max(r.loader.file.AutoReloadInterval, time.Second)
		r.logger.Info("Automatic configuration file reloading enabled", "interval", interval)
		files = time.Tick(interval)
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-requests:
			_ = r.reload() // reload logs the error.
		case <-files:
			r.reloadIfChanged()
		case <-tick.Next(labelSyncInterval):
			r.syncExternalLabels()
		}
	}
}

// reloadIfChanged reloads the configuration if the files have changed or cannot be read. It also
// retries after a failed reload, because only a successful one resets the metric and the
// notification.
func (r *reloader) reloadIfChanged() {
	r.mu.Lock()
	changed := r.loader.checksum() != r.sum || !r.status.Load().ok
	r.mu.Unlock()
	if changed {
		r.logger.Info("Configuration file change detected, reloading the configuration")
		_ = r.reloadConfig() // reloadConfig logs the error.
	}
}
