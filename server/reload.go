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
)

// reloader keeps the configuration in force and brings a new one to all who live by it.
type reloader struct {
	loader  configLoader
	notices *notifications.Notifications
	logger  *slog.Logger

	current atomic.Pointer[configuration]
	status  atomic.Pointer[reloadStatus]
	loaded  prometheus.Gauge
	at      prometheus.Gauge
	hash    *prometheus.GaugeVec
	inForce func(own labels.Labels) labels.Labels // external labels of the cluster
	share   func(context.Context) error           // applies what the whole cluster takes from the file

	watching sync.WaitGroup // while watch runs

	mu    sync.Mutex // protects the following and is held over a reload
	begun bool       // first was called
	parts []part
	sum   string // checksum of what was last applied without an error
}

// reloadStatus tells of the newest reload.
type reloadStatus struct {
	ok bool
	at time.Time // of the last that succeeded
}

// part is something that a new configuration is applied to. Parts keep what they have when they return an error.
type part struct {
	name  string
	apply func(*config.Config) error
}

func newReloader(loader configLoader, first *configuration, notices *notifications.Notifications, logger *slog.Logger, reg prometheus.Registerer) *reloader {
	f := promauto.With(reg)
	gauge := func(name, help string) prometheus.Gauge {
		return f.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
	}
	r := &reloader{
		loader: loader, notices: notices, logger: logger,
		loaded: gauge("prometheus_config_last_reload_successful", "Whether the last configuration reload attempt was successful."),
		at:     gauge("prometheus_config_last_reload_success_timestamp_seconds", "Timestamp of the last successful configuration reload."),
		hash: f.NewGaugeVec(prometheus.GaugeOpts{
			Name: "deucalion_config_hash_info",
			Help: "Hash of the configuration in force and of the files that it names; all nodes should have the same.",
		}, []string{"hash"}),
	}
	r.current.Store(first)
	r.status.Store(&reloadStatus{ok: true, at: time.Now().UTC()})
	return r
}

// setCluster connects the reloader to the cluster. It must be called before applyInitial.
func (r *reloader) setCluster(c *cluster.Node) {
	r.inForce, r.share = c.ExternalLabels, c.ApplySettings
}

// last tells whether the newest reload succeeded, and when one last did.
func (r *reloader) lastReload() (ok bool, at time.Time) {
	s := r.status.Load()
	return s.ok, s.at
}

// config is the configuration in force.
func (r *reloader) config() *configuration { return r.current.Load() }

// add makes apply part of every reload, and of first. Parts are applied in the order in which they were added.
func (r *reloader) subscribe(name string, apply func(*config.Config) error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.parts = append(r.parts, part{name, apply})
}

// first applies the configuration that the process was started with.
func (r *reloader) applyInitial() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.begun = true
	return r.applyLocked(r.current.Load())
}

// reload reads the file again. On an error before anything is applied the old configuration stays in force as a whole;
// a part that refuses the new one keeps its old, as in Prometheus. All of the new one is in force when it returns nil.
func (r *reloader) reload() error {
	r.mu.Lock()
	err := r.reloadLocked()
	r.mu.Unlock()
	if err != nil {
		return err
	}
	return r.shareSettings()
}

func (r *reloader) reloadLocked() (err error) {
	r.logger.Info("Loading configuration file", "filename", r.loader.file.Path)
	defer func() {
		if err == nil {
			r.notices.DeleteNotification(notifications.ConfigurationUnsuccessful)
			return
		}
		r.loaded.Set(0)
		r.status.Store(&reloadStatus{at: r.status.Load().at})
		r.notices.AddNotification(notifications.ConfigurationUnsuccessful)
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
	c = r.withLabels(c)
	r.current.Store(c) // parts that ask for the configuration get the new one
	r.hash.Reset()
	r.hash.WithLabelValues(c.hash).Set(1) // also when a part refuses it: the rest lives by it
	var errs []error
	for _, p := range r.parts {
		if err := redact.Error(p.apply(c.file)); err != nil {
			r.logger.Error("Failed to apply configuration", "part", p.name, "err", err)
			errs = append(errs, fmt.Errorf("%s: %w", p.name, err))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("one or more errors occurred while applying the new configuration (--config.file=%q): %w", r.loader.file.Path, err)
	}
	r.loaded.Set(1)
	r.status.Store(&reloadStatus{ok: true, at: time.Now().UTC()})
	r.at.SetToCurrentTime()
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

// watch reloads on a signal in hangups and when a file has changed, and follows the external labels of the cluster, until
// ctx ends.
func (r *reloader) watch(ctx context.Context, requests <-chan struct{}) {
	labels, files := time.Tick(labelsEvery), (<-chan time.Time)(nil)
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
			_ = r.reload() // it has logged the error
		case <-files:
			r.reloadIfChanged()
		case <-labels:
			r.syncExternalLabels()
		}
	}
}

// reloadIfChanged reloads if the files are not those in force, or if the last reload has failed: the metric and the notification say so until
// one succeeds. Files that cannot be read have changed.
func (r *reloader) reloadIfChanged() {
	r.mu.Lock()
	changed := r.loader.checksum() != r.sum || !r.status.Load().ok
	r.mu.Unlock()
	if changed {
		r.logger.Info("Configuration file change detected, reloading the configuration")
		_ = r.reload() // it has logged the error
	}
}
