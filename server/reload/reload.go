// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package reload loads the configuration of a node, and applies it to the components that have
// subscribed. Either all of a new configuration takes effect, or none of it.
//
// The configuration comes from the node's own files, or from a push (pushed*.go). Package
// configpush carries a push to all nodes.
//
// A reload fails if a file is invalid, if a TLS file or a log file cannot be opened, if the bucket
// file names another bucket or has new credentials that fail, or if the new configuration would
// stop a stored rule group. A valid roles file takes effect even then. Startup is more tolerant: a
// node starts even if a job's TLS file is missing or a stored group cannot be loaded, and leaves
// that work to the other nodes.
//
// With --config.auto-reload, a node watches the configuration file, the rule files, the scrape
// configuration files, the retention policy and the bucket file. It does not watch the credential
// files of the bucket's provider, which any reload reads again.
//
// A node without a pushed configuration scrapes nothing, evaluates no rules, and has no vote on
// jobs, rules or cluster-wide settings. It is not ready, unless the cluster has never had a push,
// but it keeps running so that a push can repair it.
package reload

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

// Reloader holds the current configuration, and applies each new one to the components that have
// subscribed. Safe for concurrent use.
type Reloader struct {
	// Roles is the roles file, and Pushed this node's part in a push.
	Roles  *RolesFile
	Pushed *Pushed

	loader        configLoader
	notifications *notifications.Notifications
	logger        *slog.Logger

	current         atomic.Pointer[Config]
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

	watching sync.WaitGroup // tracks the goroutine of StartWatching

	mu          sync.Mutex // protects the fields below, and is held for the duration of a reload.
	subscribers []Subscriber
	steps       []ApplyFunc // apply the current configuration, one per subscriber; nil before applyInitial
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

// Subscriber is a component that depends on the configuration.
type Subscriber struct {
	Name string
	// Prepare validates c without changing the component. previous is nil at startup.
	Prepare func(c, previous *Config) (ApplyFunc, error)
	// Partial is set if a failed ApplyFunc can leave part of the configuration in effect.
	Partial bool
	// Monitors is set if the component scrapes, evaluates or sends. It gets no absent configuration,
	// which would count as a vote for removing all jobs and rules.
	Monitors bool
}

// ApplyFunc puts a prepared configuration into effect. file is that configuration with the
// cluster's external labels. The function is called again if those change, and to undo a later
// reload, so it must not read rule files or scrape configuration files, which may have been edited.
type ApplyFunc func(file *config.Config) error

// New loads and validates the configuration and the roles file. It writes no file. Nothing is applied
// before Pushed.ApplyInitial.
func New(o Options, n *notifications.Notifications, reg prometheus.Registerer) (*Reloader, error) {
	loader := newConfigLoader(o)
	initial, bundleErr, err := loader.loadInitial(o.DataDir)
	if err != nil {
		return nil, err
	}
	roles, err := openRolesFile(o, reg)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrRolesFile, err)
	}
	r := newReloader(loader, initial, roles, n, reg)
	r.Pushed = newPushedConfig(o.DataDir, r, bundleErr, o.Logger, reg)
	return r, nil
}

func newReloader(loader configLoader, initial *Config, roles *RolesFile, n *notifications.Notifications, reg prometheus.Registerer) *Reloader {
	f := promauto.With(reg)
	gauge := func(name, help string) prometheus.Gauge {
		return f.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
	}
	r := &Reloader{
		Roles: roles, loader: loader, notifications: n, logger: loader.logger,
		holdHashes:      func() func() { return func() {} },
		reloadRoles:     roles.reload,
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

// SetCluster connects the reloader to the cluster. It must be called before Pushed.ApplyInitial.
func (r *Reloader) SetCluster(c *cluster.Node) {
	r.clusterLabels, r.applySettings = c.Settings.ExternalLabels, c.Settings.ApplySettings
	// Islands of a disk shortage are ready, and a shorter retention must reach their leader.
	r.isIsland = func() bool { return c.Settings.Agreement().Suspended() && c.Ready() != nil }
	r.hasQuorum = c.Roster.HasQuorum
	r.holdHashes = c.Settings.Agreement().Hold
}

// LastReload reports whether the most recent reload succeeded, and returns the time of the last
// successful one.
func (r *Reloader) LastReload() (ok bool, at time.Time) {
	s := r.status.Load()
	return s.ok, s.at
}

// Failure reports whether the most recent reload has failed, and why. The reason has no secrets.
func (r *Reloader) Failure() (reason string, failed bool) {
	s := r.status.Load()
	return s.reason, !s.ok
}

// Config returns the current configuration.
func (r *Reloader) Config() *Config { return r.current.Load() }

// Add registers s for the initial configuration and every reload. Subscribers are called in the
// order of their registration.
func (r *Reloader) Add(s Subscriber) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.subscribers = append(r.subscribers, s)
}

// Subscribe adds a subscriber that needs no validation.
func (r *Reloader) Subscribe(name string, apply ApplyFunc) {
	r.Add(Subscriber{Name: name, Prepare: func(_, _ *Config) (ApplyFunc, error) { return apply, nil }})
}

// Checked returns a subscriber's prepare function that only runs check.
func Checked(check func(*config.Config) error, apply ApplyFunc) func(_, _ *Config) (ApplyFunc, error) {
	return func(c, _ *Config) (ApplyFunc, error) { return apply, check(c.File) }
}

// applyInitial applies the configuration that was loaded at startup.
func (r *Reloader) applyInitial() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.applyLocked(r.current.Load(), nil, nil)
}

// Reload loads and applies the roles file and the configuration file. Either the whole
// configuration takes effect, or none of it.
//
// A valid roles file takes effect regardless, as it does without a reload, because an error in the
// configuration must not delay the revocation of a role.
func (r *Reloader) Reload() error {
	if err := r.reloadRoles(); err != nil {
		return r.fail(fmt.Errorf("the configuration was not reloaded: %w", err))
	}
	return r.reloadConfig(nil)
}

// reloadConfig reloads all files but the roles file. unchanged, unless it is nil, is called after the
// last file has been read. If it reports false, nothing is applied and the error is errUnstable.
func (r *Reloader) reloadConfig(unchanged func() bool) error {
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

func (r *Reloader) reloadLocked(unchanged func() bool) error {
	r.logger.Info("Loading configuration file", "filename", r.loader.file.Path)
	c, err := r.loader.reload()
	if err == nil && c.Absent && !r.Config().Absent {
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

func (r *Reloader) fail(err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failLocked(err)
}

// failLocked records and logs that a reload has failed, and returns err.
func (r *Reloader) failLocked(err error) error {
	r.lastSuccessful.Set(0)
	r.status.Store(&reloadStatus{at: r.status.Load().at, reason: publicReason(err)})
	r.notifications.AddNotification(notifications.ConfigurationUnsuccessful)
	r.logger.Error("Error reloading config", "err", err)
	return err
}

// applyLocked replaces previous, which is nil at startup, with c. It validates c for all
// subscribers, applies it to them, and only then publishes it, because the cluster acts on a
// published retention at once and dropped samples cannot be brought back.
func (r *Reloader) applyLocked(c, previous *Config, unchanged func() bool) error {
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
	r.steps, r.sum = steps, c.Sum
	r.publish(c)
	r.lastSuccessful.Set(1)
	r.status.Store(&reloadStatus{ok: true, at: time.Now().UTC()})
	r.lastSuccessTime.SetToCurrentTime()
	r.logger.Info("Completed loading of configuration file", "filename", r.loader.file.Path, "hash", c.Hash, "duration", time.Since(start))
	return nil
}

// prepareLocked returns an ApplyFunc for each subscriber, or the errors of all that reject c.
func (r *Reloader) prepareLocked(c, previous *Config) ([]ApplyFunc, error) {
	var steps []ApplyFunc
	var errs []error
	if previous != nil && previous.Absent {
		previous = nil // The first bundle is checked as leniently as the files of a starting node.
	}
	for _, s := range r.subscribers {
		if c.Absent && s.Monitors {
			steps = append(steps, func(*config.Config) error { return nil })
			continue
		}
		apply, err := s.Prepare(c, previous)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s.Name, redact.Error(err)))
		}
		steps = append(steps, apply)
	}
	return steps, errors.Join(errs...)
}

// switchLocked runs steps. A step can fail despite the validation, for example because a file has
// been removed in between. The subscribers then return to the previous configuration.
func (r *Reloader) switchLocked(steps []ApplyFunc, c, previous *Config) error {
	for i, apply := range steps {
		err := redact.Error(apply(c.File))
		if err == nil {
			continue
		}
		err = fmt.Errorf("%s: %w", r.subscribers[i].Name, err)
		if previous == nil {
			return err // The node is starting, so there is nothing to restore.
		}
		changed := i
		if r.subscribers[i].Partial {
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
func (r *Reloader) reapplyLocked(c *Config, n int) error {
	var errs []error
	for i, apply := range r.steps[:n] {
		if err := apply(c.File); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", r.subscribers[i].Name, redact.Error(err)))
		}
	}
	return errors.Join(errs...)
}

// publish makes c the configuration that the API shows, and from which this node's retention policy
// and its votes on the cluster-wide settings are taken.
func (r *Reloader) publish(c *Config) {
	r.current.Store(c)
	r.hashInfo.Reset()
	r.hashInfo.WithLabelValues(c.Hash).Set(1)
	if !c.Absent {
		r.reportLabels(c.Labels, c.File.GlobalConfig.ExternalLabels)
	}
}

// StartWatching runs watch in the background until the returned function is called. That function
// does not wait for a reload in progress. Use Wait for that.
func (r *Reloader) StartWatching(requests <-chan struct{}) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	r.watching.Go(func() { r.watch(ctx, requests) })
	return cancel
}

// WaitTimeout bounds Wait during a shutdown. It can be short because every component that can block
// a reload has stopped by then.
const WaitTimeout = 5 * time.Second

// Wait blocks until the goroutine of StartWatching has returned or ctx is done.
func (r *Reloader) Wait(ctx context.Context) error {
	done := make(chan struct{})
	go func() {
		r.watching.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("configuration reload still in progress after %s", WaitTimeout)
	}
}

// watch reloads the configuration on each request and, if enabled, when a file has changed. It also
// follows changes of the cluster's external labels. It returns when ctx is canceled.
func (r *Reloader) watch(ctx context.Context, requests <-chan struct{}) {
	var files <-chan time.Time
	auto := autoReloader{reloader: r, interval: max(r.loader.file.AutoReloadInterval, FilePollInterval)}
	if r.loader.file.AutoReload {
		r.logger.Info("Automatic configuration file reloading enabled", "interval", auto.interval)
		files = time.After(auto.interval)
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-requests:
			_ = r.Reload() // Reload logs the error.
		case <-files:
			files = time.After(auto.poll())
		case <-timeutil.Next(labelSyncInterval):
			r.SyncExternalLabels()
		}
	}
}

// outdated reports whether files with the given checksum need a reload. They always do after a
// failed reload, because only a successful one resets the metric and the notification.
func (r *Reloader) outdated(sum string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return sum != r.sum || !r.status.Load().ok
}
