// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/api/web"
)

// ErrRolesFile is wrapped by the error of New if Options.RolesFile cannot be loaded.
var ErrRolesFile = errors.New("invalid roles file")

// RolesFile holds the policy from --web.roles.file. A file that cannot be loaded leaves the previous
// policy in effect. Safe for concurrent use.
type RolesFile struct {
	path      string // "" if roles are not enforced
	webConfig string // path of the file that defines the users and the client CA
	logger    *slog.Logger

	policy         atomic.Pointer[web.Policy] // nil only if path is ""
	lastSuccessful prometheus.Gauge
	hashInfo       *prometheus.GaugeVec

	mu        sync.Mutex // protects the fields below, and serializes reloads
	loaded    fileState  // the state at the last reload, successful or not
	stability stability[fileState]
}

// fileState is the result of reading a file, in comparable form.
type fileState struct{ text, err string }

// openRolesFile loads the roles file, if o names one.
func openRolesFile(o Options, reg prometheus.Registerer) (*RolesFile, error) {
	f := &RolesFile{
		path: o.RolesFile, webConfig: o.WebConfigFile, logger: o.Logger,
		lastSuccessful: promauto.With(reg).NewGauge(prometheus.GaugeOpts{
			Name: "deucalion_web_roles_last_reload_successful",
			Help: "Whether the last attempt to load --web.roles.file was successful. If not, the previous roles stay in effect.",
		}),
		hashInfo: promauto.With(reg).NewGaugeVec(prometheus.GaugeOpts{
			Name: "deucalion_web_roles_hash_info",
			Help: "Hash of the roles in effect, or none without --web.roles.file. It should be the same on all nodes.",
		}, []string{"hash"}),
	}
	if f.path == "" {
		f.lastSuccessful.Set(1)
		f.hashInfo.WithLabelValues("none").Set(1)
		return f, nil
	}
	return f, f.apply(f.read())
}

func (f *RolesFile) read() fileState {
	text, err := os.ReadFile(f.path)
	if err != nil {
		return fileState{err: err.Error()}
	}
	return fileState{text: string(text)}
}

// apply makes state the policy in effect, if it is valid.
func (f *RolesFile) apply(state fileState) error {
	f.loaded = state
	if state.err != "" {
		return fmt.Errorf("--web.roles.file: %s", state.err)
	}
	policy, err := web.ParsePolicy([]byte(state.text))
	if err != nil {
		return fmt.Errorf("--web.roles.file=%s: %w", f.path, err)
	}
	f.policy.Store(policy)
	f.lastSuccessful.Set(1)
	f.hashInfo.Reset()
	f.hashInfo.WithLabelValues(policy.Hash()).Set(1)
	f.logger.Info("Loaded the roles file", "file", f.path, "hash", policy.Hash())
	// This is no error, because the two files cannot be changed at the same instant.
	for _, problem := range web.UnusableEntries(f.webConfig, policy) {
		f.logger.Warn("An entry of the roles file has no effect", "reason", problem)
	}
	return nil
}

// reload loads the file now.
func (f *RolesFile) reload() error {
	if f.path == "" {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.reloadLocked(f.read())
}

func (f *RolesFile) reloadLocked(state fileState) error {
	err := f.apply(state)
	if err != nil {
		f.lastSuccessful.Set(0)
		f.logger.Error("Failed to reload the roles file; the previous roles stay in effect", "err", err)
	}
	return err
}

// poll reloads the file if it has changed and is stable.
func (f *RolesFile) poll() {
	f.mu.Lock()
	defer f.mu.Unlock()
	state := f.read()
	if f.stability.observe(state, rolesStablePolls) && state != f.loaded {
		_ = f.reloadLocked(state) // reloadLocked logs the error.
	}
}

// Policy returns the policy in effect, or nil if roles are not enforced.
func (f *RolesFile) Policy() *web.Policy { return f.policy.Load() }

// Watch polls the file until ctx is done.
func (f *RolesFile) Watch(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(FilePollInterval): // A ticker can fire twice in a row after a stall.
			f.poll()
		}
	}
}
