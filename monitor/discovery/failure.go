// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package discovery

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/deucaliondb/deucalion/internal/redact"
)

// The discoverers of Prometheus report a failed refresh only in these log messages.
const (
	refreshFailed = "Unable to refresh target groups" // No update follows.
	lookupFailed  = "Error refreshing DNS targets"    // An update with the other names follows.
)

// failure is the error of a mechanism's latest refresh. The zero value stands for success.
type failure struct {
	text         string
	awaitsUpdate bool // Whether the next update belongs to the same refresh.
}

// afterUpdate returns the failure that remains once an update has arrived.
func (f failure) afterUpdate() failure {
	if f.awaitsUpdate {
		return failure{text: f.text}
	}
	return failure{}
}

// Failure returns the error of the latest refresh, or "". It is always "" for a running mechanism
// that watches a server, such as Kubernetes, because those never report that they have recovered.
func (m *Mechanism) Failure() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.failure.text
}

// Failures describes the failure of each mechanism that has one, without secrets.
func (s Set) Failures() (texts []string) {
	for _, m := range s {
		failure := m.Failure()
		if failure != "" {
			texts = append(texts, fmt.Sprintf("%s discovery failed: %.500s", m.Name(), redact.Text(failure)))
		}
	}
	return texts
}

func (m *Mechanism) setFailure(f failure) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.failure = f
}

// failureRecorder passes the failures that a discoverer logs to its mechanism.
type failureRecorder struct {
	slog.Handler
	mechanism *Mechanism
}

func (h failureRecorder) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelError || h.Handler.Enabled(ctx, level)
}

func (h failureRecorder) Handle(ctx context.Context, r slog.Record) error {
	for a := range r.Attrs {
		if a.Key == "err" && (r.Message == refreshFailed || r.Message == lookupFailed) {
			h.mechanism.setFailure(failure{text: a.Value.String(), awaitsUpdate: r.Message == lookupFailed})
		}
	}
	return h.Handler.Handle(ctx, r)
}

func (h failureRecorder) WithAttrs(attrs []slog.Attr) slog.Handler {
	return failureRecorder{h.Handler.WithAttrs(attrs), h.mechanism}
}
