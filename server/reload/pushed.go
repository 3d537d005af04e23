// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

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

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/server/configpush"
)

const (
	// catchUpPollInterval is how often a starting node checks whether it has caught up.
	catchUpPollInterval = 100 * time.Millisecond
	// loadRetryInterval is the pause after a version could not be unpacked or loaded.
	loadRetryInterval = 30 * time.Second
)

// Pushed keeps this node on the cluster's current pushed configuration. On a node that reads its
// own files, it only checks the bundles of a push. It implements configpush.Local.
type Pushed struct {
	dir      config.Dir
	reloader *Reloader
	logger   *slog.Logger
	loadErr  error // Why the unpacked bundle could not be loaded at startup, or nil.

	// These are set by Join.
	cluster *cluster.Node
	state   *fsm.FSM
	service *configpush.Service

	started chan struct{}          // Closed once all components have subscribed to the reloader.
	failure atomic.Pointer[string] // Why the current version does not run, or nil.

	sawNewCluster atomic.Bool // See absence.

	loading, checking sync.Mutex // They protect the current and the staged files in dir.
}

func newPushedConfig(dataDir string, r *Reloader, loadErr error, logger *slog.Logger, reg prometheus.Registerer) *Pushed {
	promauto.With(reg).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_config_pushed_version",
		Help: "Version of the pushed configuration that this node runs. 0 if it has none, or reads its own files.",
	}, func() float64 { return float64(r.Config().Version) })
	return &Pushed{dir: config.DirIn(dataDir), reloader: r, loadErr: loadErr, logger: logger, started: make(chan struct{})}
}

// Join must be called before c starts.
func (p *Pushed) Join(c *cluster.Node, state *fsm.FSM) {
	p.cluster, p.state = c, state
	p.service = configpush.NewService(c, state, p, p.logger)
	c.Settings.SetAbstention(func() bool { return p.reloader.Config().Absent })
	protocol.PushedConfigField.PublishOptional(c.Reporter, func() (config.NodeStatus, bool) {
		status := config.NodeStatus{Version: p.reloader.Config().Version, Override: p.runsOverride()}
		if failure := p.failure.Load(); failure != nil {
			status.Error = *failure
		}
		return status, !p.UsesFiles()
	})
	c.Health.AddHealthCheck(health.NoConfiguration, func() health.Result {
		reason, unready := p.Missing()
		switch {
		case reason == "":
			return health.OK()
		case !c.HasCaughtUp():
			return health.Result{}
		}
		return health.Result{State: health.Degraded, Detail: reason, CanLead: !unready}
	})
}

// Service returns the service that carries out pushes. It must be called after Join.
func (p *Pushed) Service() *configpush.Service { return p.service }

// Missing says why this node has no configuration and whether that makes it unready, or returns "".
func (p *Pushed) Missing() (reason string, unready bool) {
	if !p.reloader.Config().Absent {
		return "", false
	}
	caughtUp := p.cluster.HasCaughtUp() // Read first, so that the state below is not an earlier one.
	a := absence{failure: p.failure.Load(), sawNewCluster: p.sawNewCluster.Load()}
	a.pushed = len(kv.PushedConfig.Snapshot(p.state)) > 0
	a.agreed = len(rollout.Read(p.state)) > 0
	if caughtUp && !a.pushed && !a.agreed {
		p.sawNewCluster.Store(true)
	}
	return a.describe()
}

// absence holds the circumstances of a node without a configuration.
type absence struct {
	failure       *string // Why the node cannot load the current version, or nil.
	pushed        bool    // The cluster has a version.
	agreed        bool    // The cluster has run some configuration.
	sawNewCluster bool    // The node was ready while the cluster had neither.
}

// describe keeps the nodes of a new cluster ready, up to and during its first push. Any other node is
// unready, so that a rolling restart does not go on to the next one.
func (a absence) describe() (reason string, unready bool) {
	switch {
	case a.failure != nil:
		return "this node has no configuration: " + *a.failure, true
	case a.pushed:
		return "this node has not loaded the pushed configuration yet", !a.sawNewCluster
	case a.agreed:
		return "this node runs with --config.source=cluster, but no configuration was pushed; push the cluster's files with deucalion config push", true
	}
	return "the cluster has no configuration yet; run deucalion config push", false
}

// StartFollowing loads each new version in the background, until the returned function is called.
// notify receives the notice for users while the node has no configuration, and "" otherwise.
func (p *Pushed) StartFollowing(notify func(notice string)) (stop func()) {
	close(p.started)
	ctx, cancel := context.WithCancel(context.Background())
	if !p.UsesFiles() {
		p.reloader.watching.Go(func() { p.follow(ctx, notify) })
	}
	return cancel
}

func (p *Pushed) follow(ctx context.Context, notify func(notice string)) {
	// The log that a node replays can hold versions that were rolled back.
	for !p.cluster.HasCaughtUp() && ctx.Err() == nil {
		timeutil.Sleep(ctx, catchUpPollInterval)
	}
	for ctx.Err() == nil {
		changed := p.state.Changed(kv.PushedConfig.Prefix())
		var retry <-chan time.Time
		before := p.reloader.Config().Version
		if err := p.load(ctx, true); err != nil { // load logs the error.
			retry = time.After(loadRetryInterval)
		} else if p.reloader.Config().Version != before {
			_ = p.Settle() // Settle logs the error, and the leader also counts the votes by itself.
		}
		notice := ""
		if reason, _ := p.Missing(); reason != "" {
			notice = "Nothing is scraped or evaluated here, because " + reason + "."
		}
		notify(notice)
		select {
		case <-ctx.Done():
		case <-changed:
		case <-retry:
		}
	}
}

func (p *Pushed) awaitStart(ctx context.Context) error {
	select {
	case <-p.started:
	case <-ctx.Done():
		return errors.New("the node is still starting")
	}
	if p.cluster.Stopping() {
		return cluster.ErrStopped
	}
	return nil
}

// UsesFiles implements configpush.Local.
func (p *Pushed) UsesFiles() bool { return p.reloader.loader.pushed == "" }

// Settle implements configpush.Local.
func (p *Pushed) Settle() error { return p.reloader.publishSettings() }

// Load implements configpush.Local.
func (p *Pushed) Load(ctx context.Context) error { return p.load(ctx, false) }

// load loads the current version. With keepOverride, it spares an override of that version, which is
// the operator's later word.
func (p *Pushed) load(ctx context.Context, keepOverride bool) error {
	if err := p.awaitStart(ctx); err != nil {
		return err
	}
	p.loading.Lock()
	defer p.loading.Unlock()
	history, err := config.ReadHistory(p.state)
	if err != nil {
		return p.record(p.reloader.fail(err))
	}
	isOverridden := p.runsOverride() && p.dir.Version() == history.Current().Number
	if len(history) == 0 || keepOverride && isOverridden {
		return nil
	}
	defer p.prune()
	return p.record(p.reloader.switchTo(history.Current()))
}

func (p *Pushed) prune() {
	if err := p.dir.Prune(); err != nil {
		p.logger.Warn("Failed to remove an old version of the pushed configuration", "err", err)
	}
}

// record keeps the result of loading the current version for the node's status, and returns it.
func (p *Pushed) record(err error) error {
	if err == nil {
		p.failure.Store(nil)
		return nil
	}
	err = relativeTo(p.dir.Current(), err)
	p.failure.Store(new(err.Error()))
	return err
}

// switchTo unpacks a version and reloads it, unless this node already runs it.
func (r *Reloader) switchTo(version config.Stored) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	files, err := version.Files()
	if err != nil {
		return r.failLocked(err)
	}
	dir := r.loader.pushed
	if r.Config().Version == version.Number && dir.Holds(version.Number, files) {
		return nil
	}
	unpacked := false
	err = dir.Switch(version.Number, files, func() error {
		unpacked = true
		return r.reloadLocked(nil)
	})
	if err != nil && !unpacked {
		return r.failLocked(fmt.Errorf("cannot unpack version %d of the configuration: %w", version.Number, err))
	}
	return err
}
