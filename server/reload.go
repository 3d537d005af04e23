// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/util/notifications"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/internal/timeutil"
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
	// isIsland reports whether this node is in island mode without a working leader, and hasQuorum
	// whether it hears a majority.
	isIsland, hasQuorum func() bool
	// holdHashes keeps the hashes that subscribers register from being published until release.
	holdHashes func() (release func())
	// reloadRoles reloads the roles file.
	reloadRoles func() error

	watching sync.WaitGroup // tracks the goroutine of startWatching

	mu          sync.Mutex // protects the fields below, and is held for the duration of a reload.
	subscribers []subscriber
	steps       []applyFunc // apply the current configuration, one per subscriber; nil before applyInitial
	sum         string      // checksum of the last configuration that was applied without an error
}

// reloadStatus is the outcome of the most recent reload.
type reloadStatus struct {
	ok     bool
	at     time.Time // time of the last successful reload
	reason string    // why the reload has failed, without secrets
}

// maxReasonBytes limits the reason, which lists every invalid rule and is part of each cluster status.
const maxReasonBytes = 1000

// quotedValue matches a value that the YAML decoder quotes in an error. It may be a misplaced secret.
var quotedValue = regexp.MustCompile("(!!\\w+) `(?s:.*?)` into")

// publicReason describes a failed reload to every user who may read the cluster status.
func publicReason(err error) string {
	return quarantine.Truncate(quotedValue.ReplaceAllString(redact.Error(err).Error(), "$1 into"), maxReasonBytes)
}

// subscriber is a component that depends on the configuration.
type subscriber struct {
	name string
	// prepare validates c without changing the component. previous is nil at startup.
	prepare func(c, previous *configuration) (applyFunc, error)
	// partial is set if a failed applyFunc can leave part of the configuration in effect.
	partial bool
	// monitors is set if the component scrapes, evaluates or sends. It gets no absent configuration,
	// which would count as a vote for removing all jobs and rules.
	monitors bool
}

// applyFunc puts a prepared configuration into effect. file is that configuration with the
// cluster's external labels. The function is called again if those change, and to undo a later
// reload, so it must not read rule files or scrape configuration files, which may have been edited.
type applyFunc func(file *config.Config) error

func newReloader(loader configLoader, initial *configuration, n *notifications.Notifications, logger *slog.Logger, reg prometheus.Registerer) *reloader {
	f := promauto.With(reg)
	gauge := func(name, help string) prometheus.Gauge {
		return f.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
	}
	r := &reloader{
		loader: loader, notifications: n, logger: logger,
		holdHashes:      func() func() { return func() {} },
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
	r.clusterLabels, r.applySettings = c.Settings.ExternalLabels, c.Settings.ApplySettings
	// Islands of a disk shortage are ready, and a shorter retention must reach their leader.
	r.isIsland = func() bool { return c.Settings.Agreement().Suspended() && c.Ready() != nil }
	r.hasQuorum = c.Roster.HasQuorum
	r.holdHashes = c.Settings.Agreement().Hold
}

// lastReload reports whether the most recent reload succeeded, and returns the time of the last
// successful one.
func (r *reloader) lastReload() (ok bool, at time.Time) {
	s := r.status.Load()
	return s.ok, s.at
}

// config returns the current configuration.
func (r *reloader) config() *configuration { return r.current.Load() }

// add registers s for the initial configuration and every reload. Subscribers are called in the
// order of their registration.
func (r *reloader) add(s subscriber) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.subscribers = append(r.subscribers, s)
}

// subscribe adds a subscriber that needs no validation.
func (r *reloader) subscribe(name string, apply applyFunc) {
	r.add(subscriber{name: name, prepare: func(_, _ *configuration) (applyFunc, error) { return apply, nil }})
}

// checked returns a subscriber's prepare function that only runs check.
func checked(check func(*config.Config) error, apply applyFunc) func(_, _ *configuration) (applyFunc, error) {
	return func(c, _ *configuration) (applyFunc, error) { return apply, check(c.file) }
}

// applyInitial applies the configuration that was loaded at startup.
func (r *reloader) applyInitial() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.applyLocked(r.current.Load(), nil, nil)
}

// reload loads and applies the roles file and the configuration file. Either the whole
// configuration takes effect, or none of it.
//
// A valid roles file takes effect regardless, as it does without a reload, because an error in the
// configuration must not delay the revocation of a role.
func (r *reloader) reload() error {
	if err := r.reloadRoles(); err != nil {
		return r.fail(fmt.Errorf("the configuration was not reloaded: %w", err))
	}
	return r.reloadConfig(nil)
}

// reloadConfig reloads all files but the roles file. unchanged, unless it is nil, is called after the
// last file has been read. If it reports false, nothing is applied and the error is errUnstable.
func (r *reloader) reloadConfig(unchanged func() bool) error {
	r.mu.Lock()
	err := r.reloadLocked(unchanged)
	r.mu.Unlock()
	if err != nil {
		return err
	}
	// The files are loaded, so the reload has succeeded. The leader also counts the values unasked.
	_ = r.publishSettings() // It logs the error.
	return nil
}

func (r *reloader) reloadLocked(unchanged func() bool) error {
	r.logger.Info("Loading configuration file", "filename", r.loader.file.Path)
	c, err := r.loader.reload()
	if err == nil && c.absent && !r.config().absent {
		err = fmt.Errorf("%s is missing; push the configuration again", r.loader.file.Path)
	}
	if err != nil {
		return r.failLocked(fmt.Errorf("couldn't load configuration (%s): %w", r.loader, err))
	}
	switch err := r.applyLocked(c, r.current.Load(), unchanged); {
	case errors.Is(err, errUnstable):
		return err
	case err != nil:
		return r.failLocked(err)
	}
	r.notifications.DeleteNotification(notifications.ConfigurationUnsuccessful)
	return nil
}

func (r *reloader) fail(err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failLocked(err)
}

// failLocked records and logs that a reload has failed, and returns err.
func (r *reloader) failLocked(err error) error {
	r.lastSuccessful.Set(0)
	r.status.Store(&reloadStatus{at: r.status.Load().at, reason: publicReason(err)})
	r.notifications.AddNotification(notifications.ConfigurationUnsuccessful)
	r.logger.Error("Error reloading config", "err", err)
	return err
}

// applyLocked replaces previous, which is nil at startup, with c. It validates c for all
// subscribers, applies it to them, and only then publishes it, because the cluster acts on a
// published retention at once and dropped samples cannot be brought back.
func (r *reloader) applyLocked(c, previous *configuration, unchanged func() bool) error {
	start := time.Now()
	c = r.withClusterLabels(c)
	steps, err := r.prepareLocked(c, previous)
	if unchanged != nil && !unchanged() {
		return errUnstable
	}
	if err == nil {
		release := r.holdHashes()
		defer release()
		err = r.switchLocked(steps, c, previous)
	}
	if err != nil {
		return fmt.Errorf("one or more errors occurred while applying the new configuration (%s): %w", r.loader, err)
	}
	r.steps, r.sum = steps, c.sum
	r.publish(c)
	r.lastSuccessful.Set(1)
	r.status.Store(&reloadStatus{ok: true, at: time.Now().UTC()})
	r.lastSuccessTime.SetToCurrentTime()
	r.logger.Info("Completed loading of configuration file", "filename", r.loader.file.Path, "hash", c.hash, "duration", time.Since(start))
	return nil
}

// prepareLocked returns an applyFunc for each subscriber, or the errors of all that reject c.
func (r *reloader) prepareLocked(c, previous *configuration) ([]applyFunc, error) {
	var steps []applyFunc
	var errs []error
	if previous != nil && previous.absent {
		previous = nil // The first bundle is checked as leniently as the files of a starting node.
	}
	for _, s := range r.subscribers {
		if c.absent && s.monitors {
			steps = append(steps, func(*config.Config) error { return nil })
			continue
		}
		apply, err := s.prepare(c, previous)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s.name, redact.Error(err)))
		}
		steps = append(steps, apply)
	}
	return steps, errors.Join(errs...)
}

// switchLocked runs steps. A step can fail despite the validation, for example because a file has
// been removed in between. The subscribers then return to the previous configuration.
func (r *reloader) switchLocked(steps []applyFunc, c, previous *configuration) error {
	for i, apply := range steps {
		err := redact.Error(apply(c.file))
		if err == nil {
			continue
		}
		err = fmt.Errorf("%s: %w", r.subscribers[i].name, err)
		if previous == nil {
			return err // The node is starting, so there is nothing to restore.
		}
		changed := i
		if r.subscribers[i].partial {
			changed++
		}
		if failed := r.reapplyLocked(previous, changed); failed != nil {
			return fmt.Errorf("%w; restoring the previous configuration also failed, so reload again: %w", err, failed)
		}
		return err
	}
	return nil
}

// reapplyLocked applies the current configuration c again to the first n subscribers, and continues
// after an error.
func (r *reloader) reapplyLocked(c *configuration, n int) error {
	var errs []error
	for i, apply := range r.steps[:n] {
		if err := apply(c.file); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", r.subscribers[i].name, redact.Error(err)))
		}
	}
	return errors.Join(errs...)
}

// publish makes c the configuration that the API shows, and from which this node's retention policy
// and its votes on the cluster-wide settings are taken.
func (r *reloader) publish(c *configuration) {
	r.current.Store(c)
	r.hashInfo.Reset()
	r.hashInfo.WithLabelValues(c.hash).Set(1)
	if !c.absent {
		r.reportLabels(c.labels, c.file.GlobalConfig.ExternalLabels)
	}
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
		return fmt.Errorf("configuration reload still in progress after %s", ReloadTimeout)
	}
}

// watch reloads the configuration on each request and, if enabled, when a file has changed. It also
// follows changes of the cluster's external labels. It returns when ctx is canceled.
func (r *reloader) watch(ctx context.Context, requests <-chan struct{}) {
	var files <-chan time.Time
	auto := autoReloader{reloader: r, interval: max(r.loader.file.AutoReloadInterval, filePollInterval)}
	if r.loader.file.AutoReload {
		r.logger.Info("Automatic configuration file reloading enabled", "interval", auto.interval)
		files = time.After(auto.interval)
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-requests:
			_ = r.reload() // reload logs the error.
		case <-files:
			files = time.After(auto.poll())
		case <-timeutil.Next(labelSyncInterval):
			r.syncExternalLabels()
		}
	}
}

// outdated reports whether files with the given checksum need a reload. They always do after a
// failed reload, because only a successful one resets the metric and the notification.
func (r *reloader) outdated(sum string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return sum != r.sum || !r.status.Load().ok
}
